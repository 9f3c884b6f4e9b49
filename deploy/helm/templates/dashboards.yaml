{{- if (.Values.dashboards).enabled }}
{{- $values := .Values.dashboards }}
{{- $namespace := $values.namespace | default .Release.Namespace }}
{{- $labels := $values.labels | default (dict "grafana_dashboard" "1") }}
{{- range $path, $_ := .Files.Glob "files/dashboards/*.json" }}
{{- $name := print "narthex-dashboard-" (base $path | trimSuffix ".json") }}
---
apiVersion: v1
kind: ConfigMap
{{ include "narthex.metadata" (dict "root" $ "name" $name "namespace" $namespace "labels" $labels "annotations" $values.annotations) }}
data:
  narthex-{{ base $path }}: {{ $.Files.Get $path | quote }}
{{- end }}
{{- end }}
