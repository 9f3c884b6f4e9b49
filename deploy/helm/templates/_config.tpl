{{/* Not empty if `config` is left to the chart. The hash is that of the default of version 0.4. */}}
{{- define "narthex.hasDefaultConfig" -}}
{{- $config := include "narthex.text" .Values.config -}}
{{- if or (not $config) (eq (sha256sum $config) "0101a15672dbe3fdce7948d045f07a16b0ddb45720a2c4ce18d99d1156bf8a3f") }}true{{ end -}}
{{- end -}}

{{/* The default jobs that are switched off, separated by spaces. */}}
{{- define "narthex.jobsOff" -}}
{{- $off := list -}}
{{- if include "narthex.hasDefaultConfig" . -}}
{{- range list "narthex" "pods" "kubelet" "cadvisor" "apiserver" -}}
{{- $default := or (eq . "narthex") (not $.Values.monitors) -}}
{{- if not (dig . $default ($.Values.defaultJobs | default dict)) }}{{ $off = append $off . }}{{ end -}}
{{- end -}}
{{- else if .Values.defaultJobs -}}
{{- fail "defaultJobs has no effect on a config of your own. Remove either; extraScrapeConfigs adds jobs to the default ones" -}}
{{- end -}}
{{- join " " $off -}}
{{- end -}}

{{/*
Puts `mark` before each word of `text` that `fromYaml` may read as a number, a date or a boolean, such as 1.10, 010 or NO. The word
then stays a string, and removing the marks after `toYaml` restores its spelling. A mark in a comment or a longer string does no harm.
*/}}
{{- define "narthex.markScalars" -}}
{{- $word := `(?i)(^|[\s\[{,]|["']:)([-+]?[._]*[0-9]|[-+]?\.(inf|nan)|(y|n|yes|no|on|off|true|false)\b)` -}}
{{- $text := regexReplaceAll $word .text (print "${1}" .mark "${2}") -}}
{{- /* These must be followed by a value of their type. */ -}}
{{- regexReplaceAll (print `((%YAML|!!(int|float|bool|binary|timestamp))\s+)` .mark) $text "${1}" -}}
{{- end -}}

{{/* prometheus.yml. It keeps its comments unless values change it. */}}
{{- define "narthex.config" -}}
{{- $values := .Values -}}
{{- $text := include "narthex.text" $values.config -}}
{{- if include "narthex.hasDefaultConfig" . }}{{ $text = .Files.Get "files/prometheus.yml" }}{{ end -}}
{{- if $values.users }}{{ $text = replace "# basic_auth: {username: narthex," "basic_auth: {username: narthex," $text }}{{ end -}}
{{- with include "narthex.operatorHeader" . -}}
{{- $text = replace "# basic_auth: {username: narthex," (print . "\n  # basic_auth: {username: narthex,") $text -}}
{{- end -}}
{{- $off := include "narthex.jobsOff" . -}}
{{- if or $off $values.extraScrapeConfigs $values.externalLabels $values.alertmanagers -}}
  {{- $mark := "NarthexVerbatim" -}}
  {{- $config := include "narthex.markScalars" (dict "text" $text "mark" $mark) | fromYaml -}}
  {{- with $config.Error }}{{ fail (print "config is not valid: " (replace $mark "" .)) }}{{ end -}}

  {{- $jobs := list -}}
  {{- range $config.scrape_configs -}}
    {{- if not (has .job_name (splitList " " $off)) }}{{ $jobs = append $jobs . }}{{ end -}}
  {{- end -}}
  {{- range $extra := $values.extraScrapeConfigs -}}
    {{- range $jobs -}}
      {{- if eq (toString .job_name | replace $mark "") (toString $extra.job_name) -}}
        {{- fail (printf "extraScrapeConfigs adds a second job %v. Rename it, or switch off a default job with defaultJobs" $extra.job_name) -}}
      {{- end -}}
    {{- end -}}
    {{- $jobs = append $jobs $extra -}}
  {{- end -}}
  {{- $_ := set $config "scrape_configs" $jobs -}}

  {{- with $values.externalLabels -}}
    {{- $global := $config.global | default dict -}}
    {{- $labels := merge dict . -}}
    {{- range $name, $value := $global.external_labels -}}
      {{- if not (get $labels (replace $mark "" $name)) -}}
        {{- $_ := unset $labels (replace $mark "" $name) -}}
        {{- $_ := set $labels $name $value -}}
      {{- end -}}
    {{- end -}}
    {{- $_ := set $global "external_labels" $labels -}}
    {{- $_ := set $config "global" $global -}}
  {{- end -}}

  {{- range $values.alertmanagers -}}
    {{- $entry := ternary (dict "static_configs" (list (dict "targets" (list .)))) . (kindIs "string" .) -}}
    {{- $alerting := $config.alerting | default dict -}}
    {{- $_ := set $alerting "alertmanagers" (append ($alerting.alertmanagers | default list) $entry) -}}
    {{- $_ := set $config "alerting" $alerting -}}
  {{- end -}}
  {{- $text = toYaml $config | replace $mark "" -}}
{{- end -}}
{{- $text -}}
{{- end -}}

{{/* The flags that values add to a role, as lines of a list. Takes `root` and `role`. */}}
{{- define "narthex.flags" -}}
{{- $values := .root.Values -}}
{{- $role := .role -}}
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
{{- if $values.preferOwnZone }}{{ $flags = append $flags "--query.prefer-own-zone" }}{{ end -}}
{{- end -}}
{{- if has $role (list "all" "querier" "distributor") -}}
{{- with include "narthex.otlpPort" .root }}{{ $flags = concat $flags (list "--web.enable-otlp-receiver" (print "--otlp.listen-address=:" .)) }}{{ end -}}
{{- end -}}
{{- if has $role (list "all" "compactor") -}}
{{- if $values.blockUpload }}{{ $flags = append $flags "--web.enable-block-upload" }}{{ end -}}
{{- with $values.blockFormat }}{{ $flags = append $flags (print "--compactor.format=" .) }}{{ end -}}
{{- if ($values.backup).schedule }}{{ $flags = append $flags "--web.enable-backup-api" }}{{ end -}}
{{- end -}}
{{- if $values.users }}{{ $flags = concat $flags (list "--web.config.file=/etc/web/web.yml" "--web.public-probes") }}{{ end -}}
{{- if $values.tenants }}{{ $flags = append $flags "--tenants.file=/etc/narthex/tenants.yml" }}{{ end -}}
{{- range concat $flags (get $values.extraArgs $role | default list) }}
- {{ quote . }}
{{- end -}}
{{- end -}}
