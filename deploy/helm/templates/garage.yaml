{{- /* Object storage for trials: one Garage pod, without replication. */}}
{{- if (.Values.garage).enabled }}
{{- $data := (include "narthex.lookup" (dict "root" . "api" "v1" "kind" "Secret" "name" "garage") | fromJson).data }}
{{- if not $data }}
{{- $key := print "GK" (randBytes 32 | sha256sum | trunc 24) }}
{{- $secret := randBytes 32 | sha256sum }}
{{- $config := dict "bucket" "metrics" "endpoint" "garage:3900" "insecure" true "region" "garage" "access_key" $key "secret_key" $secret }}
{{- $data = dict
  "bucket.yml" (dict "type" "S3" "config" $config | toJson | b64enc)
  "ACCESS_KEY" (b64enc $key)
  "SECRET_KEY" (b64enc $secret)
  "GARAGE_RPC_SECRET" (randBytes 32 | sha256sum | b64enc)
  "GARAGE_ADMIN_TOKEN" (randBytes 32 | sha256sum | b64enc) }}
{{- end }}
apiVersion: v1
kind: Secret
{{ include "narthex.metadata" (dict "root" . "name" "garage") }}
data: {{ toJson $data }}
---
apiVersion: v1
kind: ConfigMap
{{ include "narthex.metadata" (dict "root" . "name" "garage") }}
data:
  garage.toml: {{ .Files.Get "files/garage.toml" | quote }}
  setup.sh: {{ .Files.Get "files/garage-setup.sh" | quote }}
---
apiVersion: v1
kind: Service
{{ include "narthex.metadata" (dict "root" . "name" "garage") }}
spec:
  selector: {app.kubernetes.io/name: narthex-garage}
  ports: [{name: s3, port: 3900}]
---
apiVersion: apps/v1
kind: StatefulSet
{{ include "narthex.metadata" (dict "root" . "name" "garage") }}
spec:
  serviceName: garage
  # So that an upgrade replaces a pod whose image cannot be pulled.
  podManagementPolicy: Parallel
  selector: {matchLabels: {app.kubernetes.io/name: narthex-garage}}
  template: {{- include "narthex.pod" (dict "root" . "role" "garage" "pod" "narthex.garage") | nindent 4 }}
  volumeClaimTemplates:
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata: {name: data}
    spec: {{- include "narthex.claim" (dict "root" . "size" (.Values.garage.storage | default "20Gi")) | nindent 6 }}
{{- end }}

{{- /* The pod of Garage, for `narthex.pod`. */}}
{{- define "narthex.garage" -}}
{{- $garage := .root.Values.garage -}}
labels: {app.kubernetes.io/name: narthex-garage}
container:
  name: setup
  command: [sh, /etc/garage/setup.sh]
  env:
  {{- range list "GARAGE_ADMIN_TOKEN" "ACCESS_KEY" "SECRET_KEY" }}
  - {name: {{ . }}, valueFrom: {secretKeyRef: {name: garage, key: {{ . }}}}}
  {{- end }}
  startupProbe: {exec: {command: [test, -e, /dev/shm/ready]}, periodSeconds: 2, timeoutSeconds: 5, failureThreshold: 300}
  resources: {requests: {cpu: 1m, memory: 8Mi}, limits: {memory: 64Mi}}
  volumeMounts: [{name: config, mountPath: /etc/garage}]
spec:
  automountServiceAccountToken: false
  containers:
  - name: garage
    image: {{ required "garage.image is missing" $garage.image | quote }}
    command: [/garage, -c, /etc/garage/garage.toml, server]
    env:
    {{- range list "GARAGE_ADMIN_TOKEN" "GARAGE_RPC_SECRET" }}
    - {name: {{ . }}, valueFrom: {secretKeyRef: {name: garage, key: {{ . }}}}}
    {{- end }}
    ports: [{name: s3, containerPort: 3900}]
    resources: {{ $garage.resources | default dict | toJson }}
    securityContext: {{ (include "narthex.podValues" . | fromJson).securityContext | toJson }}
    volumeMounts: [{name: config, mountPath: /etc/garage}, {name: data, mountPath: /data}]
  volumes: [{name: config, configMap: {name: garage}}]
{{- end -}}
