{{- if .Values.cluster }}
{{- range $role, $values := .Values.autoscalers }}
{{- $min := int ($values.min | default 2) }}
{{- if lt (int $values.max) $min }}{{ fail (printf "autoscalers.%s.max must be at least min, which is %d" $role $min) }}{{ end }}
{{- if has $role ($.Values.autoscaled | default list) }}{{ fail (printf "%s is in autoscaled and in autoscalers: choose one" $role) }}{{ end }}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
{{ include "narthex.metadata" (dict "root" $ "name" $role) }}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: {{ $role }}}
  minReplicas: {{ $min }}
  maxReplicas: {{ $values.max }}
  {{- with $values.metrics }}
  metrics: {{ toJson . }}
  {{- else }}
  metrics: [{type: Resource, resource: {name: cpu, target: {type: AverageValue, averageValue: {{ $values.cpu | default "700m" | quote }}}}}]
  {{- end }}
  # Each pod that leaves moves targets, or takes its cache along.
  behavior: {scaleDown: {policies: [{type: Pods, value: 1, periodSeconds: 120}]}}
{{- end }}
{{- end }}
