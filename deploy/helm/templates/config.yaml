# Pods reload these files by themselves.
apiVersion: v1
kind: ConfigMap
{{ include "narthex.metadata" (dict "root" . "name" "narthex") }}
data:
  prometheus.yml: {{ include "narthex.config" . | quote }}
  {{- range $name, $rules := .Values.rules }}
  {{- $text := include "narthex.text" $rules }}
  {{- if $rules }}
  {{ $name }}: {{ ternary ($.Files.Get "files/alerts.yml") $text (eq $text "builtin") | quote }}
  {{- end }}
  {{- end }}
  {{- with .Values.tenants }}
  tenants.yml: {{ include "narthex.text" . | quote }}
  {{- end }}
{{- with include "narthex.bucketFile" . }}
---
apiVersion: v1
kind: Secret
{{ include "narthex.metadata" (dict "root" $ "name" (include "narthex.bucketSecret" $)) }}
type: Opaque
data:
  bucket.yml: {{ b64enc . }}
{{- end }}
{{- if include "narthex.tlsSecret" . }}
---
apiVersion: v1
kind: ConfigMap
{{- $annotations := and (include "narthex.makesTlsSecret" .) (dict "narthex/makes-tls-secret" "true") }}
{{ include "narthex.metadata" (dict "root" . "name" "grpc" "annotations" $annotations) }}
data:
  grpc.yml: {{ .Files.Get "files/grpc.yml" | quote }}
{{- end }}
