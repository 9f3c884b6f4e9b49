{{/* The keys of `values` that are not among the words of `known`, one warning on each line. `path` comes before each key. */}}
{{- define "narthex.unknownKeys" -}}
{{- range $key, $_ := .values -}}
{{- if not (has $key (splitList " " $.known)) }}
WARNING: the value {{ $.path }}{{ $key }} is unknown, and has no effect.
{{- end -}}
{{- end -}}
{{- end -}}

{{/* A number of ingesters that leaves some idle, or gives a group over a fifth more than the mean. Takes the values. */}}
{{- define "narthex.ingesterWarnings" -}}
{{- $factor := include "narthex.flagValue" (list "cluster.replication-factor" (.extraArgs).ruler) | int | default 3 -}}
{{- $partitions := include "narthex.flagValue" (list "cluster.partitions" (.extraArgs).ruler) | int | default 64 -}}
{{- $count := int .replicas.ingester -}}
{{- $groups := min (div $count $factor) $partitions -}}
{{- with sub $count (mul $groups $factor) }}
WARNING: replicas.ingester={{ $count }} leaves {{ . }} without samples: a group has {{ $factor }} ingesters, and at least one of {{ $partitions }} partitions.
{{- end -}}
{{- $most := divf $partitions (max $groups 1) | ceil | int -}}
{{- if gt (mul $most $groups 5) (mul $partitions 6) }}
WARNING: {{ $groups }} groups share {{ $partitions }} partitions unevenly: some own {{ $most }}, and others {{ sub $most 1 }}. See docs/operate/sizing.md.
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
  "roles" (print $scaled " ruler backup canary garage")
  "garage" "enabled image storage resources"
  "upgradeCheck" "enabled withoutLookup skipFor deadlineSeconds podLabels podAnnotations resources"
  "canary" "enabled extraArgs resources"
  "backup" "schedule bucketSecret volumeClaim scratchStorage deadlineSeconds failedJobs extraArgs resources"
  "defaultJobs" "narthex pods kubelet cadvisor apiserver"
  "dashboards" "enabled namespace labels annotations"
  "ingress" "host authenticates className annotations tlsSecret"
  "otlp" "enabled port"
  "tls" "enabled secret certManager createOnUpgrade"
  "serviceAccount" $account -}}
{{- $top := list $pod (keys $known | join " ")
  "global enabled image imagePullPolicy openshift cluster autoscaled autoscalers podManagementPolicy storage storageClass compactorStorage storeStorage storeCacheSize"
  "failureDomain preferOwnZone updateStrategy confirmDrain bucket bucketSecret retention blockFormat blockUpload config externalLabels alertmanagers extraScrapeConfigs extraClusterRoleRules"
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
WARNING: the value {{ $key }}.{{ $role }} has no effect, because this topology has only these roles: {{ $roles }}.
{{- end -}}
{{- end -}}
{{- end -}}
{{- if and $values.cluster (eq (int $values.replicas.all) 3) }}
WARNING: the value replicas.all has no effect with cluster=true, which means separate roles.
{{- end -}}
{{- range $key := list "autoscaled" "autoscalers" -}}
{{- if and (index $values $key) (not $values.cluster) }}
WARNING: the value {{ $key }} has no effect without cluster=true.
{{- end -}}
{{- end -}}
{{- if ne ($values.failureDomain | default "zone") (include "narthex.failureDomain" .) }}
WARNING: the value failureDomain has no effect without cluster=true.
{{- end -}}
{{- if and $values.preferOwnZone $values.cluster -}}
{{- if ne (include "narthex.failureDomain" .) "zone" }}
WARNING: the value preferOwnZone saves no traffic without failureDomain=zone.
{{- else if and (lt (int $values.replicas.querier) 3) (not (include "narthex.isAutoscaled" (dict "root" . "role" "querier"))) }}
WARNING: with preferOwnZone, only the ingesters in zones with a querier serve queries. Set replicas.querier to a multiple of 3.
{{- end -}}
{{- end -}}
{{- if and ($values.garage).enabled (ne (include "narthex.failureDomain" .) "pod") }}
WARNING: the bundled Garage keeps all blocks on one volume, without replication. Use it only for trials.
{{- end -}}
{{- if $values.cluster }}{{ include "narthex.ingesterWarnings" $values }}{{ end -}}
{{- if and $values.cluster (not $values.bucketSecret) (not ($values.garage).enabled) (not (include "narthex.bucket" .)) }}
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
