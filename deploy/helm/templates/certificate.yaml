{{- if and .Values.cluster .Values.tls.enabled (not .Values.tls.secret) }}
{{- $data := (lookup "v1" "Secret" .Release.Namespace "node-tls").data }}
{{- if not $data }}
{{- /* Nodes with a new certificate cannot reach those that run. */}}
{{- if and .Release.IsUpgrade (not .Values.tls.createOnUpgrade) }}
{{- fail "this release has no certificate for TLS between nodes. Follow \"From a cluster without TLS\" in docs/start/kubernetes.md, or set tls.enabled=false" }}
{{- end }}
{{- $authority := genCA "narthex" 3650 }}
{{- $node := genSignedCert "narthex-node" nil (list "narthex-node") 3650 $authority }}
{{- $data = dict "ca.crt" (b64enc $authority.Cert) "tls.crt" (b64enc $node.Cert) "tls.key" (b64enc $node.Key) }}
{{- end }}
apiVersion: v1
kind: Secret
metadata:
  name: node-tls
  namespace: {{ .Release.Namespace }}
data: {{ toJson $data }}
{{- end }}
