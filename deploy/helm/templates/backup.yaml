{{- with .Values.backup }}
{{- if .schedule }}
{{- if eq (empty .bucketSecret) (empty .volumeClaim) }}{{ fail "backup needs either bucketSecret or volumeClaim" }}{{ end }}
{{- $hasOperator := or $.Values.users (include "narthex.operatorHeader" $) (regexMatch "--(token-file|tenant|http.config.file)" (toJson .extraArgs)) }}
{{- if and (include "narthex.text" $.Values.tenants | fromYaml).enabled (not $hasOperator) }}
{{- fail "a backup of all tenants needs an operator: set users=true, or operator_name in tenants, or --token-file in backup.extraArgs with its volume in roles.backup" }}
{{- end }}
apiVersion: batch/v1
kind: CronJob
{{ include "narthex.metadata" (dict "root" $ "name" "backup") }}
spec:
  schedule: {{ quote .schedule }}
  concurrencyPolicy: Forbid
  # Each pod that is kept has a scratch volume.
  successfulJobsHistoryLimit: 1
  failedJobsHistoryLimit: {{ dig "failedJobs" 2 . | int }}
  jobTemplate:
    spec:
      backoffLimit: 1
      activeDeadlineSeconds: {{ .deadlineSeconds | default 21600 | int }}
      template: {{- include "narthex.pod" (dict "root" $ "role" "backup" "pod" "narthex.backup") | nindent 8 }}
{{- $header := include "narthex.operatorHeader" $ }}
{{- if or $.Values.users $header }}
---
apiVersion: v1
kind: ConfigMap
{{ include "narthex.metadata" (dict "root" $ "name" "backup") }}
data:
  http.yml: {{ $header | default "basic_auth: {username: narthex, password_file: /etc/web/password}" | quote }}
{{- end }}
{{- end }}
{{- end }}

{{- /* The pod of a backup, for `narthex.pod`. */}}
{{- define "narthex.backup" -}}
{{- $root := .root -}}
{{- $hasClient := or $root.Values.users (include "narthex.operatorHeader" $root) -}}
{{- with $root.Values.backup -}}
# Not named narthex: it is no target, and may not use gRPC.
labels: {app.kubernetes.io/name: narthex-backup}
container:
  args:
  - tool
  - backup
  - --url=http://narthex:9090
  {{- if $root.Values.cluster }}
  - --compactor-url=http://compactor:9090
  {{- end }}
  {{- if $hasClient }}
  - --http.config.file=/etc/client/http.yml
  {{- end }}
  {{- range .extraArgs }}
  - {{ quote . }}
  {{- end }}
  - {{ if .bucketSecret }}/backup/bucket.yml{{ else }}/backup{{ end }}
  resources: {{ toJson .resources }}
  volumeMounts:
  - {name: backup, mountPath: /backup}
  {{- if .bucketSecret }}
  - {name: scratch, mountPath: /tmp}
  {{- end }}
  {{- if $root.Values.users }}
  - {name: web, mountPath: /etc/web}
  {{- end }}
  {{- if $hasClient }}
  - {name: client, mountPath: /etc/client}
  {{- end }}
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  volumes:
  - name: backup
    {{- if .volumeClaim }}
    persistentVolumeClaim: {claimName: {{ quote .volumeClaim }}}
    {{- else }}
    secret: {secretName: {{ quote .bucketSecret }}}
  - name: scratch
    ephemeral:
      volumeClaimTemplate:
        spec: {{- include "narthex.claim" (dict "root" $root "size" .scratchStorage) | nindent 10 }}
    {{- end }}
  {{- if $root.Values.users }}
  - name: web
    secret: {secretName: web, items: [{key: password, path: password}]}
  {{- end }}
  {{- if $hasClient }}
  - name: client
    configMap: {name: backup}
  {{- end }}
{{- end -}}
{{- end -}}
