{{/* Identifies a rendered pod template. The letter keeps `--set` from reading it as a number. */}}
{{- define "narthex.templateHash" -}}
t{{ sha256sum . | trunc 10 }}
{{- end -}}

{{/*
The pre-upgrade hook, if the upgrade restarts stateful pods or removes ingesters. Takes `root`, and `templates`: the new pod
template of each StatefulSet, as text.
*/}}
{{- define "narthex.upgradeCheck" -}}
{{- $root := .root -}}
{{- $values := $root.Values -}}
{{- $options := $values.upgradeCheck | default dict -}}
{{- $voters := ternary "narthex" "ruler" (empty $values.cluster) -}}
{{- $live := include "narthex.liveSet" (dict "root" $root "name" $voters) | fromJson -}}
{{- $new := (get .templates $voters | fromYaml).spec -}}
{{- $running := dig "spec" "template" "spec" $new $live -}}
{{- $isBlind := and (not $live) $options.withoutLookup -}}

{{- /* The API server adds defaults to a live template, so the hashes are compared. `kubectl set image` leaves the hash as it is. */ -}}
{{- $restarts := $isBlind -}}
{{- range $name, $template := .templates -}}
  {{- with include "narthex.liveSet" (dict "root" $root "name" $name) | fromJson -}}
    {{- if ne (dig "metadata" "annotations" "narthex/pod-template" "" .) (include "narthex.templateHash" $template) }}{{ $restarts = true }}{{ end -}}
    {{- if ne (first .spec.template.spec.containers).image $values.image }}{{ $restarts = true }}{{ end -}}
    {{- /* The return to rolling updates restarts the pods that were not deleted. */ -}}
    {{- if eq (dig "spec" "updateStrategy" "type" "" .) "OnDelete" }}{{ $restarts = true }}{{ end -}}
  {{- end -}}
{{- end -}}
{{- if include "narthex.isOnDelete" $root }}{{ $restarts = false }}{{ end -}}

{{- /* These upgrades have no redundancy to protect, or interrupt the service anyway. */ -}}
{{- $flags := (first $running.containers).args -}}
{{- $isUnreplicated := has (include "narthex.flagValue" (list "cluster.replication-factor" $flags)) (list "1" "2") -}}
{{- $tlsFile := include "narthex.flagValue" (list "grpc.config.file" $flags) -}}
{{- $switchesTls := ne (empty $tlsFile) (include "narthex.flagValue" (list "grpc.config.file" (first $new.containers).args) | empty) -}}
{{- $isGrowing := and (not $values.cluster) $live (not (hasKey $live.spec.template.metadata.labels "equal-node")) -}}
{{- $hash := include "narthex.templateHash" (toJson .templates) -}}
{{- $override := "" -}}
{{- if and $restarts (not (or $isUnreplicated $switchesTls $isGrowing (eq $hash (toString $options.skipFor)))) -}}
  {{- $override = print "--set upgradeCheck.skipFor=" $hash -}}
{{- end -}}

{{- $removed := list -}}
{{- if $values.cluster -}}
  {{- $count := include "narthex.liveSet" (dict "root" $root "name" "ingester") | fromJson | dig "spec" "replicas" 0 -}}
  {{- if $isBlind }}{{ $count = regexFind "^[0-9]+" ($values.confirmDrain | default "") }}{{ end -}}
  {{- range untilStep (int $values.replicas.ingester) (int $count) 1 }}{{ $removed = append $removed (print "ingester-" .) }}{{ end -}}
{{- end -}}

{{- if and (dig "enabled" true $options) (or $override $removed) }}
---
apiVersion: batch/v1
kind: Job
{{- $annotations := dict
  "helm.sh/hook" "pre-upgrade"
  "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded"
  "helm.sh/hook-output-log-policy" "hook-failed" }}
{{ include "narthex.metadata" (dict "root" $root "name" "upgrade-check" "annotations" $annotations) }}
spec:
  backoffLimit: 0
  activeDeadlineSeconds: {{ $options.deadlineSeconds | default 120 | int }}
  # `helm uninstall` does not delete hooks.
  ttlSecondsAfterFinished: 3600
  {{- $pod := dict "root" $root "voters" $voters "running" $running "tlsFile" $tlsFile "override" $override "removed" $removed }}
  {{- $_ := set $pod "terminating" (include "narthex.terminatingPods" (dict "root" $root "names" (keys .templates))) }}
  template: {{- include "narthex.upgradeCheckPod" $pod | nindent 4 }}
{{- end -}}
{{- end -}}

{{/*
The hook runs before the upgrade creates any object. So it takes its account, priority class and certificates from `running`, the
spec of the live Raft voters, and gets no extra… values. It is scheduled like the new voters.
*/}}
{{- define "narthex.upgradeCheckPod" -}}
{{- $root := .root -}}
{{- $options := $root.Values.upgradeCheck | default dict -}}
{{- $pod := include "narthex.podValues" (dict "root" $root "role" (ternary "ruler" "all" (eq .voters "ruler"))) | fromJson -}}
{{- $container := first .running.containers -}}

{{- $volumes := list -}}
{{- $mounts := list -}}
{{- range $volume := ternary list .running.volumes (empty .tlsFile) -}}
  {{- if and (or .secret .configMap .projected .csi) (not (has .name (list "bucket" "web"))) -}}
    {{- $volumes = append $volumes . -}}
    {{- range $container.volumeMounts }}{{ if eq .name $volume.name }}{{ $mounts = append $mounts . }}{{ end }}{{ end -}}
  {{- end -}}
{{- end -}}

{{- /* An anti-affinity in the values may keep pods named narthex off every node. The hook then runs beside a ready voter. */ -}}
{{- $node := "" -}}
{{- if (($pod.affinity).podAntiAffinity).requiredDuringSchedulingIgnoredDuringExecution -}}
  {{- range until 3 -}}
    {{- $voter := include "narthex.lookup" (dict "root" $root "api" "v1" "kind" "Pod" "name" (print $.voters "-" .)) | fromJson -}}
    {{- range ($voter.status).conditions }}{{ if and (eq .type "Ready") (eq .status "True") }}{{ $node = $voter.spec.nodeName }}{{ end }}{{ end -}}
  {{- end -}}
{{- end -}}

{{- /* The NetworkPolicy admits only pods with this name to gRPC. */ -}}
{{- $labels := include "narthex.selector" "upgrade-check" | fromYaml -}}
metadata:
  labels: {{ merge $labels ($options.podLabels | default dict) ($pod.podLabels | default dict) ($root.Values.commonLabels | default dict) | toJson }}
  annotations: {{ merge dict ($options.podAnnotations | default dict) ($pod.podAnnotations | default dict) | toJson }}
spec:
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  automountServiceAccountToken: false
  enableServiceLinks: false
  securityContext: {{ toJson $pod.podSecurityContext }}
  {{- merge (pick .running "serviceAccountName" "priorityClassName") (pick $pod "imagePullSecrets" "tolerations") | toYaml | nindent 2 }}
  {{- if $node }}
  nodeName: {{ quote $node }}
  {{- else }}
  nodeSelector: {{ $pod.nodeSelector | default dict | toJson }}
  affinity: {{ pick ($pod.affinity | default dict) "nodeAffinity" | toJson }}
  {{- end }}
  volumes: {{ toJson $volumes }}
  containers:
  - name: narthex
    image: {{ quote $root.Values.image }}
    {{- with $root.Values.imagePullPolicy }}
    imagePullPolicy: {{ . }}
    {{- end }}
    command: [sh, -c, {{ $root.Files.Get "files/upgrade-check.sh" | quote }}]
    env:
    - {name: OVERRIDE, value: {{ quote .override }}}
    - {name: TERMINATING, value: {{ quote .terminating }}}
    - {name: VOTERS, value: {{ .voters }}}
    - {name: REMOVED, value: {{ join " " .removed | quote }}}
    - {name: NARTHEX_ADMIN_CONTROL_PLANE, value: {{ include "narthex.controlPlane" $root | quote }}}
    - {name: NARTHEX_ADMIN_GRPC_CONFIG_FILE, value: {{ quote .tlsFile }}}
    - {name: NAMESPACE, value: {{ quote $root.Release.Namespace }}}
    - {name: NARTHEX_ADMIN_CLUSTER_NAME, value: {{ include "narthex.flagValue" (list "cluster.name" $container.args) | quote }}}
    resources: {{ $options.resources | default dict | toJson }}
    securityContext: {{ toJson $pod.securityContext }}
    volumeMounts: {{ toJson $mounts }}
{{- end -}}
