{{- /* Refuses an upgrade or a reinstall that would abandon data, or fail half applied. _upgrade-check.tpl checks the running cluster. */}}
{{- $cluster := not (empty .Values.cluster) }}
{{- range $name := ternary (list "narthex") (list "ingester" "ruler") $cluster }}
{{- if include "narthex.liveSet" (dict "root" $ "name" $name) | fromJson }}
{{- fail (printf "cluster=%t would remove the StatefulSet %s, and no other pod takes over its data. Keep cluster=%t, or restore a backup into a new release. To give up the data, delete the StatefulSet first" $cluster $name (not $cluster)) }}
{{- end }}
{{- end }}

{{- if $cluster }}
{{- $namespace := .Release.Namespace }}
{{- $wanted := int .Values.replicas.ingester }}
{{- $set := include "narthex.liveSet" (dict "root" . "name" "ingester") | fromJson }}

{{- $domain := include "narthex.failureDomain" . }}
{{- range ($set.spec).volumeClaimTemplates | default (include "narthex.ingesterClaims" . | fromJsonArray) }}
{{- $before := dig "metadata" "annotations" "narthex/failure-domain" "zone" . }}
{{- if ne $before $domain }}
{{- fail (printf "failureDomain=%s cannot be set for an existing cluster, whose groups were formed with failureDomain=%s. Keep that value, or restore a backup into a new release. To give up the data, uninstall the release and delete its PersistentVolumeClaims" $domain $before) }}
{{- end }}
{{- end }}

{{- if not $set }}
{{- with include "narthex.claimsFrom" (dict "root" . "ordinal" $wanted) }}
{{- fail (printf "replicas.ingester=%d leaves out volumes that may hold samples. Raise it to include them. Only if their ingesters were drained, delete them: `kubectl -n %s delete pvc %s`" $wanted $namespace .) }}
{{- end }}

{{- else if ne $wanted (int $set.spec.replicas) }}
{{- $running := int $set.spec.replicas }}
{{- /* The generation keeps a value that stays in the release from confirming a later drain. */}}
{{- $confirmation := printf "%d-to-%d-g%d" $running $wanted (int $set.metadata.generation) }}
{{- if and (lt $wanted $running) (ne $confirmation (toString .Values.confirmDrain)) }}
{{- fail (printf "replicas.ingester=%d would remove ingesters that may hold samples. Set it to %d, or drain their groups (\"Removing a group\" in docs/operate/scaling.md) and then add `--set confirmDrain=%s`" $wanted $running $confirmation) }}
{{- end }}

{{- /* With server-side apply, Helm fails at a field that kubectl owns, after it has changed other objects. */}}
{{- $isServerSide := include "narthex.appliedFields" $set }}
{{- range $index, $entry := $set.metadata.managedFields }}
{{- if and $isServerSide (eq (toString .subresource) "scale") }}
{{- $path := print "/metadata/managedFields/" $index }}
{{- $patch := list (dict "op" "test" "path" (print $path "/subresource") "value" "scale") (dict "op" "remove" "path" $path) }}
{{- fail (printf "%s has scaled the StatefulSet ingester, so Helm cannot change its replicas. Set replicas.ingester=%d, or return the field to Helm, which restarts no pod: `kubectl -n %s patch statefulset ingester --type=json -p '%s'`" .manager $running $namespace (toJson $patch)) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
