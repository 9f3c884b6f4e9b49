{{- /* The accounts of all pods by name, and those that get RBAC permissions. The backup, the canary and Garage need none. */}}
{{- $accounts := dict }}
{{- $subjects := list }}
{{- $roles := include "narthex.roles" . | splitList " " }}
{{- if (.Values.backup).schedule }}{{ $roles = append $roles "backup" }}{{ end }}
{{- if (.Values.canary).enabled }}{{ $roles = append $roles "canary" }}{{ end }}
{{- if (.Values.garage).enabled }}{{ $roles = append $roles "garage" }}{{ end }}
{{- range $role := $roles }}
{{- $account := (include "narthex.podValues" (dict "root" $ "role" $role) | fromJson).serviceAccount }}
{{- $_ := set $accounts $account.name (merge (get $accounts $account.name | default dict) $account) }}
{{- if not (has $role (list "backup" "canary" "garage")) }}
{{- $subjects = append $subjects (dict "kind" "ServiceAccount" "name" $account.name "namespace" $.Release.Namespace) | uniq }}
{{- end }}
{{- end }}
{{- range $accounts }}
{{- if .create }}
---
apiVersion: v1
kind: ServiceAccount
{{ include "narthex.metadata" (dict "root" $ "name" .name "annotations" .annotations) }}
{{- end }}
{{- end }}
{{- $suffix := include "narthex.suffix" . }}
---
# What prometheus.yml needs: to find nodes, pods and API servers, and to read the metrics of nodes and API servers.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
{{ include "narthex.metadata" (dict "root" . "name" (print "narthex" $suffix) "namespace" "") }}
rules:
- {apiGroups: [""], resources: [nodes, pods], verbs: [list, watch]}
- {apiGroups: [""], resources: [services], resourceNames: [kubernetes], verbs: [list, watch]}
- {apiGroups: [discovery.k8s.io], resources: [endpointslices], resourceNames: [kubernetes], verbs: [list, watch]}
- {apiGroups: [""], resources: [nodes/metrics], verbs: [get]}
- {nonResourceURLs: [/metrics], verbs: [get]}
{{- range .Values.extraClusterRoleRules }}
- {{ toJson . }}
{{- end }}
{{- if .Values.monitors }}
---
# Secrets are left out. docs/start/kubernetes.md says how to allow those that your objects name.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
{{ include "narthex.metadata" (dict "root" . "name" (print "narthex-monitors" $suffix) "namespace" "") }}
rules:
- apiGroups: [monitoring.coreos.com]
  resources: [servicemonitors, podmonitors, probes, scrapeconfigs, prometheusrules]
  verbs: [list, watch]
- {apiGroups: [""], resources: [namespaces], verbs: [list, watch]}
- {apiGroups: [""], resources: [services, endpoints], verbs: [list, watch]}
- {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, watch]}
- {apiGroups: [networking.k8s.io], resources: [ingresses], verbs: [list, watch]}
- {nonResourceURLs: [/metrics/slis], verbs: [get]}
- {apiGroups: [""], resources: [events], verbs: [create]}
{{- end }}
{{- range compact (list "narthex" (ternary "narthex-monitors" "" .Values.monitors)) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
{{ include "narthex.metadata" (dict "root" $ "name" (print . $suffix) "namespace" "") }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ . }}{{ $suffix }}}
subjects: {{ toJson $subjects }}
{{- end }}
