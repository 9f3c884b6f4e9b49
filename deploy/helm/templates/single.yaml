{{- /* One pod, or three equal pods. Both have the same immutable fields, so that an upgrade leads from one to three. */}}
{{- $isEqual := eq (include "narthex.size" .) "equal" }}
{{- if and (not $isEqual) (lookup "v1" "Service" .Release.Namespace "narthex-2") }}
{{- fail "no upgrade leads from three equal pods to another size. Keep replicas.all=3 and cluster=false, or restore a backup into a new release" }}
{{- end }}
{{- if not .Values.cluster }}
{{- $hasBucket := include "narthex.bucketSecret" . }}
{{- if and $isEqual (not $hasBucket) }}{{ fail "three pods need a bucket: set bucket or bucketSecret" }}{{ end }}

{{- $flags := list "--storage.path=/data" (print "--storage.tsdb.retention.time=" (.Values.retention.time | default (ternary "15d" "0s" (empty $hasBucket)))) }}
{{- if .Values.retention.size }}
{{- $flags = append $flags (print "--storage.tsdb.retention.size=" .Values.retention.size) }}
{{- else if not $hasBucket }}
{{- $flags = append $flags (print "--storage.tsdb.retention.size=" (include "narthex.sizeOfStorage" .)) }}
{{- end }}
{{- if $isEqual }}
{{- $flags = append $flags (print "--cluster.control-plane=" (include "narthex.controlPlane" .)) }}
{{- else }}
{{- $flags = append $flags "--web.enable-remote-write-receiver" }}
{{- if $hasBucket }}{{ $flags = append $flags "--objstore.compact" }}{{ end }}
{{- end }}
{{- $template := include "narthex.pod" (dict "root" . "role" "all" "pod" "narthex.node" "flags" $flags) }}
{{- $annotations := and $isEqual (dict "narthex/pod-template" (include "narthex.templateHash" $template)) }}
apiVersion: apps/v1
kind: StatefulSet
{{ include "narthex.metadata" (dict "root" . "name" "narthex" "annotations" $annotations) }}
spec:
  serviceName: narthex
  replicas: {{ ternary 3 1 $isEqual }}
  updateStrategy: {{ include "narthex.updateStrategy" (dict "root" . "name" "narthex") }}
  {{- with .Values.podManagementPolicy }}
  podManagementPolicy: {{ . }}
  {{- end }}
  {{- if $isEqual }}
  # Longer than a new pod may fail to reach its peers, during which files/ready.sh calls it ready.
  minReadySeconds: 15
  {{- end }}
  selector: {matchLabels: {app.kubernetes.io/name: narthex}}
  template: {{- $template | nindent 4 }}
  volumeClaimTemplates:
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata: {name: data}
    spec: {{- include "narthex.claim" (dict "root" . "size" .Values.storage) | nindent 6 }}
{{- if $isEqual }}
---
{{ include "narthex.disruptionBudget" (dict "root" . "role" "all") }}
{{- /* The pods have no names in DNS, because the service `narthex` is not headless. So each gets a service. */}}
{{- range list "narthex-0" "narthex-1" "narthex-2" }}
---
apiVersion: v1
kind: Service
{{ include "narthex.metadata" (dict "root" $ "name" .) }}
spec:
  publishNotReadyAddresses: true
  # Until the old single pod is replaced, it lacks `equal-node` and counts as missing.
  selector: {statefulset.kubernetes.io/pod-name: {{ . }}, equal-node: "true"}
  ports: [{name: http, port: 9090, targetPort: http-metrics}, {name: grpc, port: 9095}]
{{- end }}
{{ include "narthex.upgradeCheck" (dict "root" . "templates" (dict "narthex" $template)) }}
{{- end }}
{{- end }}
