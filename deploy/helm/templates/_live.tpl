{{/* A live StatefulSet of Narthex, as JSON. Empty if it is missing, or belongs to another application. Takes `root` and `name`. */}}
{{- define "narthex.liveSet" -}}
{{- $set := include "narthex.lookup" (dict "root" .root "api" "apps/v1" "kind" "StatefulSet" "name" .name) | fromJson -}}
{{- ternary $set dict (eq (dig "spec" "selector" "matchLabels" "app.kubernetes.io/name" "" $set) "narthex") | toJson -}}
{{- end -}}

{{/* The fields of a live object that Helm owns by server-side apply, as JSON. Empty with client-side apply. */}}
{{- define "narthex.appliedFields" -}}
{{- range (.metadata).managedFields }}{{ if and (eq .manager "helm") (eq .operation "Apply") }}{{ toJson .fieldsV1 }}{{ end }}{{ end -}}
{{- end -}}

{{/* The live PersistentVolumeClaims of ingesters, as a JSON list. */}}
{{- define "narthex.ingesterClaims" -}}
{{- $claims := list -}}
{{- range (include "narthex.lookup" (dict "root" . "api" "v1" "kind" "PersistentVolumeClaim" "name" "") | fromJson).items -}}
{{- if and (regexMatch "^data-ingester-[0-9]+$" .metadata.name) (not .metadata.deletionTimestamp) }}{{ $claims = append $claims . }}{{ end -}}
{{- end -}}
{{- toJson $claims -}}
{{- end -}}

{{/* The names of these claims from an ordinal on, separated by spaces. Takes `root` and `ordinal`. */}}
{{- define "narthex.claimsFrom" -}}
{{- $names := list -}}
{{- range include "narthex.ingesterClaims" .root | fromJsonArray -}}
{{- if ge (trimPrefix "data-ingester-" .metadata.name | int) (int $.ordinal) }}{{ $names = append $names .metadata.name }}{{ end -}}
{{- end -}}
{{- join " " $names -}}
{{- end -}}

{{/* The terminating pods that these StatefulSets will recreate, separated by spaces. Takes `root` and `names`. */}}
{{- define "narthex.terminatingPods" -}}
{{- $pods := list -}}
{{- range $name := sortAlpha .names -}}
  {{- range include "narthex.liveSet" (dict "root" $.root "name" $name) | fromJson | dig "spec" "replicas" 0 | int | until -}}
    {{- $pod := include "narthex.lookup" (dict "root" $.root "api" "v1" "kind" "Pod" "name" (print $name "-" .)) | fromJson -}}
    {{- if ($pod.metadata).deletionTimestamp }}{{ $pods = append $pods (print $name "-" .) }}{{ end -}}
  {{- end -}}
{{- end -}}
{{- join " " $pods -}}
{{- end -}}
