{{- if (.Values.canary).enabled }}
apiVersion: apps/v1
kind: Deployment
{{ include "narthex.metadata" (dict "root" . "name" "canary") }}
spec:
  selector: {matchLabels: {app.kubernetes.io/name: narthex-canary}}
  template: {{- include "narthex.pod" (dict "root" . "role" "canary" "pod" "narthex.canary") | nindent 4 }}
---
apiVersion: v1
kind: ConfigMap
{{ include "narthex.metadata" (dict "root" . "name" "canary") }}
data:
  {{- if .Values.users }}
  http.yml: "basic_auth: {username: narthex, password_file: /etc/web/password}"
  {{- else }}
  http.yml: {{ include "narthex.operatorHeader" . | default "{}" | quote }}
  {{- end }}
---
{{- $test := include "narthex.pod" (dict "root" . "role" "canary" "pod" "narthex.canary" "isTest" true) | fromYaml }}
{{- $annotations := merge (dict "helm.sh/hook" "test") ($test.metadata.annotations | default dict) }}
apiVersion: v1
kind: Pod
{{ include "narthex.metadata" (dict "root" . "name" "canary-test" "labels" $test.metadata.labels "annotations" $annotations) }}
spec: {{- toYaml $test.spec | nindent 2 }}
{{- end }}

{{- /* The pod of the canary, for `narthex.pod`. With `isTest`, it exits with its verdict, for `helm test`. */}}
{{- define "narthex.canary" -}}
{{- $values := .root.Values -}}
# Not named narthex: it may not use gRPC.
labels: {app.kubernetes.io/name: narthex-canary{{ if .isTest }}-test{{ end }}}
container:
  args:
  - tool
  - canary
  - --url=http://narthex:9090
  - --grace=0s
  - {{ if .isTest }}--duration=20s{{ else }}--web.listen-address=:9090{{ end }}
  - --http.config.file=/etc/client/http.yml
  {{- range $values.canary.extraArgs }}
  - {{ quote . }}
  {{- end }}
  {{- if not .isTest }}
  ports: [{name: http-metrics, containerPort: 9090}]
  {{- end }}
  resources: {{ $values.canary.resources | default dict | toJson }}
  volumeMounts:
  - {name: client, mountPath: /etc/client}
  {{- if $values.users }}
  - {name: web, mountPath: /etc/web}
  {{- end }}
spec:
  {{- if .isTest }}
  restartPolicy: Never
  {{- end }}
  automountServiceAccountToken: false
  volumes:
  - {name: client, configMap: {name: canary}}
  {{- if $values.users }}
  - {name: web, secret: {secretName: web, items: [{key: password, path: password}]}}
  {{- end }}
{{- end -}}
