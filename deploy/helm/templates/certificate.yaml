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

{{- else if include "narthex.makesTlsSecret" . }}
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

{{- /*
Helm deletes an object that leaves the release, unless the live object has the policy `keep`. So if tls.secret names the secret that
the chart has made, it stays in the release for one more upgrade, which sets that policy. A secret that the user has replaced lacks
Helm's annotations, so the ConfigMap `grpc` records that the release has one.
*/}}
{{- if eq (toString .Values.tls.secret) "node-tls" }}
{{- $live := include "narthex.lookup" (dict "root" . "api" "v1" "kind" "Secret" "name" "node-tls") | fromJson }}
{{- $grpc := include "narthex.lookup" (dict "root" . "api" "v1" "kind" "ConfigMap" "name" "grpc") | fromJson }}
{{- $owner := dig "metadata" "annotations" "meta.helm.sh/release-name" "" $live }}
{{- $isInRelease := or (eq $owner .Release.Name) (dig "metadata" "annotations" "narthex/makes-tls-secret" "" $grpc) }}
{{- if and $live.data $isInRelease (ne (dig "metadata" "annotations" "helm.sh/resource-policy" "" $live) "keep") }}
---
apiVersion: v1
kind: Secret
{{ include "narthex.metadata" (dict "root" . "name" "node-tls" "annotations" (dict "helm.sh/resource-policy" "keep")) }}
data: {{ toJson $live.data }}
{{- end }}
{{- end }}
