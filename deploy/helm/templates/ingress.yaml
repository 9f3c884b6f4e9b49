{{- with .Values.ingress }}
{{- if .host }}
{{- if not (or $.Values.users .authenticates) }}
{{- fail "the Ingress would let anyone read and write samples. Set users=true, or ingress.authenticates=true if the Ingress checks credentials" }}
{{- end }}
apiVersion: networking.k8s.io/v1
kind: Ingress
{{ include "narthex.metadata" (dict "root" $ "name" "narthex" "annotations" .annotations) }}
spec:
  {{- with .className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  {{- if .tlsSecret }}
  tls: [{hosts: [{{ quote .host }}], secretName: {{ quote .tlsSecret }}}]
  {{- end }}
  rules:
  - host: {{ quote .host }}
    http:
      paths:
      {{- if and $.Values.cluster (or (int $.Values.replicas.distributor) (include "narthex.isAutoscaled" (dict "root" $ "role" "distributor"))) }}
      {{- $writes := list "/api/v1/write" }}
      {{- if include "narthex.otlpPort" $ }}{{ $writes = concat $writes (list "/api/v1/otlp/v1/metrics" "/otlp/v1/metrics") }}{{ end }}
      {{- range $writes }}
      - {path: {{ . }}, pathType: Exact, backend: {service: {name: distributor, port: {name: http}}}}
      {{- end }}
      {{- end }}
      - {path: /, pathType: Prefix, backend: {service: {name: narthex, port: {name: http}}}}
{{- end }}
{{- end }}
