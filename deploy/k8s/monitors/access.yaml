apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: narthex-monitors}
rules:
- apiGroups: [monitoring.coreos.com]
  resources: [servicemonitors, podmonitors, probes, scrapeconfigs, prometheusrules]
  verbs: [list, watch]
# For --kubernetes.monitors.namespace-selector.
- apiGroups: [""]
  resources: [namespaces]
  verbs: [list, watch]
# What the jobs of these objects find.
- apiGroups: [""]
  resources: [services, endpoints]
  verbs: [list, watch]
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [list, watch]
- apiGroups: [networking.k8s.io]
  resources: [ingresses]
  verbs: [list, watch]
# The monitor of API servers in kube-prometheus scrapes this, too.
- nonResourceURLs: [/metrics/slis]
  verbs: [get]
# Tells users about objects that make no job.
- apiGroups: [""]
  resources: [events]
  verbs: [create]
# Secrets are left out. docs/start/kubernetes.md says how to allow those that your objects name.
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: narthex-monitors}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: narthex-monitors}
subjects: [{kind: ServiceAccount, name: narthex}]
