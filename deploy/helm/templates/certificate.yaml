{{- $secret := include "narthex.tlsSecret" . }}
{{- if and $secret (.Values.tls.certManager).enabled }}
{{- $issuer := .Values.tls.certManager.issuerRef }}
{{- if not $issuer }}
{{- $issuer = dict "kind" "Issuer" "name" "narthex-authority" }}
apiVersion: cert-manager.io/v1
kind: Issuer
{{ include "narthex.metadata" (dict "root" . "name" "narthex-self-signed") }}
spec: {selfSigned: {}}
---
apiVersion: cert-manager.io/v1
kind: Certificate
{{ include "narthex.metadata" (dict "root" . "name" "narthex-authority") }}
spec:
  isCA: true
  commonName: narthex
  secretName: narthex-authority
  duration: 87600h
  # With the same key, a renewed authority accepts the certificates that pods have.
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Never}
  issuerRef: {kind: Issuer, name: narthex-self-signed}
---
apiVersion: cert-manager.io/v1
kind: Issuer
{{ include "narthex.metadata" (dict "root" . "name" "narthex-authority") }}
spec: {ca: {secretName: narthex-authority}}
---
{{- end }}
apiVersion: cert-manager.io/v1
kind: Certificate
{{ include "narthex.metadata" (dict "root" . "name" "narthex-node") }}
spec:
  secretName: {{ quote $secret }}
  commonName: narthex-node
  dnsNames: [narthex-node]
  usages: [digital signature, server auth, client auth]
  privateKey: {algorithm: ECDSA, size: 256}
  issuerRef: {{ toJson $issuer }}

{{- else if and $secret (not .Values.tls.secret) }}
{{- $data := (lookup "v1" "Secret" .Release.Namespace $secret).data }}
{{- if not $data }}
{{- /* Nodes with a new certificate cannot reach those that run. A single pod that becomes three had no peers. */}}
{{- $hasNodes := or .Values.cluster (lookup "v1" "Service" .Release.Namespace "narthex-0") }}
{{- if and .Release.IsUpgrade $hasNodes (not .Values.tls.createOnUpgrade) }}
{{- fail "this release has no certificate for TLS between nodes. Follow \"From a cluster without TLS\" in docs/start/kubernetes.md, or set tls.enabled=false" }}
{{- end }}
{{- $authority := genCA "narthex" 3650 }}
{{- $node := genSignedCert "narthex-node" nil (list "narthex-node") 3650 $authority }}
{{- $data = dict "ca.crt" (b64enc $authority.Cert) "tls.crt" (b64enc $node.Cert) "tls.key" (b64enc $node.Key) }}
{{- end }}
apiVersion: v1
kind: Secret
{{ include "narthex.metadata" (dict "root" . "name" $secret) }}
data: {{ toJson $data }}
{{- end }}
