{{/* Ends the names of objects without a namespace, so that releases in several namespaces do not share them. */}}
{{- define "narthex.suffix" -}}
{{- if ne .Release.Namespace "narthex" }}-in-{{ .Release.Namespace }}{{ end -}}
{{- end -}}

{{/* prometheus.yml. With users, the job that scrapes Narthex needs a password. */}}
{{- define "narthex.config" -}}
{{- if .Values.users }}{{ replace "# basic_auth: {username: narthex," "basic_auth: {username: narthex," .Values.config }}{{ else }}{{ .Values.config }}{{ end -}}
{{- end -}}

{{/* The limit of one pod's data. Narthex' MB and GB are powers of two. */}}
{{- define "narthex.retentionSize" -}}
{{- if .Values.retention.size -}}
{{- .Values.retention.size -}}
{{- else -}}
{{- $storage := toString .Values.storage -}}
{{- $units := dict "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 "M" 1e6 "G" 1e9 "T" 1e12 -}}
{{- if not (regexMatch "^[0-9]+([.][0-9]+)?[MGT]i?$" $storage) }}{{ fail "storage must be a size such as 50Gi" }}{{ end -}}
{{- $bytes := mulf (regexFind "^[0-9.]+" $storage) (get $units (regexFind "[MGT]i?$" $storage)) 0.8 -}}
{{- $mib := divf $bytes 1048576 | floor | int64 -}}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace "narthex" -}}
{{- if and (lt $mib 40960) (contains "retention.size=40GB" (toJson $running.spec)) -}}
{{- fail (printf "the limit of retention would shrink from 40GB to %dMB, which may delete blocks. Set retention.size to either" $mib) -}}
{{- end -}}
{{- if mod $mib 1024 }}{{ $mib }}MB{{ else }}{{ div $mib 1024 }}GB{{ end -}}
{{- end -}}
{{- end -}}

{{/* The flags that values add to a role, as lines of `args`. Takes a list of the root and the role. */}}
{{- define "narthex.flags" -}}
{{- $values := (first .).Values -}}
{{- $role := last . -}}
{{- $flags := list -}}
{{- if and $values.monitors (has $role (list "all" "ruler" "scraper")) -}}
{{- $namespaces := prepend $values.monitorFileNamespaces "$(NAMESPACE)" | join "," -}}
{{- $flags = list "--kubernetes.monitors" (print "--kubernetes.monitors.file-namespaces=" $namespaces) -}}
{{- with $values.monitorSelector }}{{ $flags = append $flags (print "--kubernetes.monitors.selector=" .) }}{{ end -}}
{{- with $values.monitorNamespaceSelector }}{{ $flags = append $flags (print "--kubernetes.monitors.namespace-selector=" .) }}{{ end -}}
{{- end -}}
{{- if has $role (list "all" "ruler" "querier") -}}
{{- $ofIngress := and $values.ingress.host (print (ternary "http" "https" (empty $values.ingress.tlsSecret)) "://" $values.ingress.host) -}}
{{- with $values.externalUrl | default $ofIngress }}{{ $flags = append $flags (print "--web.external-url=" .) }}{{ end -}}
{{- end -}}
{{- if and $values.blockUpload (has $role (list "all" "compactor")) -}}
{{- $flags = append $flags "--web.enable-block-upload" -}}
{{- end -}}
{{- if and $values.blockFormat (has $role (list "all" "compactor")) -}}
{{- if not (has $values.blockFormat (list "parquet" "prometheus")) }}{{ fail "blockFormat must be parquet, prometheus or empty" }}{{ end -}}
{{- $flags = append $flags (print "--compactor.format=" $values.blockFormat) -}}
{{- end -}}
{{- if $values.users -}}
{{- $flags = concat $flags (list "--web.config.file=/etc/web/web.yml" "--web.public-probes") -}}
{{- end -}}
{{- if eq $role "compactor" -}}
{{- with $values.retention.size }}{{ $flags = append $flags (print "--storage.tsdb.retention.size=" .) }}{{ end -}}
{{- end -}}
{{- if and $values.backup $values.backup.schedule (has $role (list "all" "compactor")) -}}
{{- $flags = append $flags "--web.enable-backup-api" -}}
{{- end -}}
{{- range concat $flags (get $values.extraArgs $role | default list) }}
        - {{ quote . }}
{{- end -}}
{{- end -}}
