{{- /* Refuses an upgrade that removes pods with data. The chart cannot see a drain, so the user removes such pods with kubectl first. */}}
{{- $cluster := not (empty .Values.cluster) }}
{{- range $name := ternary (list "narthex" "ingester") (list "ingester" "ruler") $cluster }}
{{- $set := include "narthex.lookup" (dict "root" $ "api" "apps/v1" "kind" "StatefulSet" "name" $name) | fromJson }}
{{- if eq (dig "spec" "selector" "matchLabels" "app.kubernetes.io/name" "" $set) "narthex" }}
{{- if not (and $cluster (eq $name "ingester")) }}
{{- fail (printf "cluster=%t would remove the StatefulSet %s, and no other pod takes over its data. Keep cluster=%t, or restore a backup into a new release. To give up the data, delete the StatefulSet first" $cluster $name (not $cluster)) }}
{{- end }}
{{- $wanted := int $.Values.replicas.ingester }}
{{- $running := int $set.spec.replicas }}
{{- if lt $wanted $running }}
{{- fail (printf "replicas.ingester=%d would remove ingesters that may hold samples. Set it to %d, or drain their groups and run `kubectl -n %s scale statefulset/ingester --replicas=%d` first: \"Scale\" in docs/start/kubernetes.md" $wanted $running $.Release.Namespace $wanted) }}
{{- end }}
{{- end }}
{{- end }}
