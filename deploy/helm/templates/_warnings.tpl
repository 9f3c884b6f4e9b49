{{/* The keys of `values` that are not among the words of `known`, one warning on each line. `path` comes before each key. */}}
{{- define "narthex.unknownKeys" -}}
{{- range $key, $_ := .values -}}
{{- if not (has $key (splitList " " $.known)) }}
WARNING: the value {{ $.path }}{{ $key }} is unknown, and has no effect.
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Values that are accepted, but are probably mistakes. A chart cannot read its own values.yaml, so the keys are listed here. */}}
{{- define "narthex.warnings" -}}
{{- $values := .Values -}}
{{- $pod := include "narthex.podKeys" . -}}
{{- $scaled := "all ingester querier distributor scraper store compactor" -}}
{{- $account := "create name annotations" -}}
{{- $known := dict
  "replicas" $scaled
  "resources" (print $scaled " ruler")
  "extraArgs" (print $scaled " ruler")
  "roles" (print $scaled " ruler backup")
  "backup" "schedule bucketSecret volumeClaim scratchStorage deadlineSeconds failedJobs extraArgs resources"
  "defaultJobs" "narthex pods kubelet cadvisor apiserver"
  "dashboards" "enabled namespace labels annotations"
  "ingress" "host className annotations tlsSecret"
  "otlp" "enabled port"
  "tls" "enabled secret certManager createOnUpgrade"
  "serviceAccount" $account -}}
{{- $top := list $pod (keys $known | join " ")
  "global enabled image imagePullPolicy openshift cluster autoscaled podManagementPolicy storage storageClass compactorStorage storeStorage storeCacheSize"
  "bucket bucketSecret retention blockFormat blockUpload config externalLabels alertmanagers extraScrapeConfigs extraClusterRoleRules"
  "rules monitors monitorSelector monitorNamespaceSelector monitorFileNamespaces externalUrl users tenants commonLabels commonAnnotations" -}}

{{- include "narthex.unknownKeys" (dict "values" $values "known" (join " " $top) "path" "") -}}
{{- range $key, $words := $known -}}
{{- include "narthex.unknownKeys" (dict "values" (index $values $key) "known" $words "path" (print $key ".")) -}}
{{- end -}}
{{- include "narthex.unknownKeys" (dict "values" $values.tls.certManager "known" "enabled issuerRef" "path" "tls.certManager.") -}}
{{- range $role, $ofRole := $values.roles -}}
{{- include "narthex.unknownKeys" (dict "values" $ofRole "known" $pod "path" (print "roles." $role ".")) -}}
{{- include "narthex.unknownKeys" (dict "values" ($ofRole).serviceAccount "known" $account "path" (print "roles." $role ".serviceAccount.")) -}}
{{- end -}}

{{- $roles := include "narthex.roles" . -}}
{{- range $role := splitList " " (print $scaled " ruler") -}}
{{- range $key := list "roles" "extraArgs" -}}
{{- if and (get (index $values $key | default dict) $role) (not (has $role (splitList " " $roles))) }}
WARNING: the value {{ $key }}.{{ $role }} has no effect, because this size has only these roles: {{ $roles }}.
{{- end -}}
{{- end -}}
{{- end -}}
{{- if and $values.cluster (eq (int $values.replicas.all) 3) }}
WARNING: the value replicas.all has no effect with cluster=true, which means separate roles.
{{- end -}}
{{- if and $values.autoscaled (not $values.cluster) }}
WARNING: the value autoscaled has no effect without cluster=true.
{{- end -}}
{{- if and $values.cluster (not $values.bucketSecret) (not (include "narthex.bucket" .)) }}
WARNING: a cluster needs a bucket, and this one has only the placeholder of files/bucket.yml. Set bucket or bucketSecret.
{{- end -}}
{{- if include "narthex.hasDefaultConfig" . -}}
{{- range $name, $_ := $values.rules -}}
{{- if not (hasSuffix ".rules.yml" $name) }}
WARNING: rules.{{ $name }} is not read as rules, because its name does not end with .rules.yml.
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
