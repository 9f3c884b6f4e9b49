{{/*
An object in the release's namespace, as JSON. It is empty if the object is missing, and for tools that only render the chart. Takes
`root`, `api`, `kind` and `name`, which is empty for a list of all. Tests replace this file.
*/}}
{{- define "narthex.lookup" -}}
{{- lookup .api .kind .root.Release.Namespace .name | toJson -}}
{{- end -}}
