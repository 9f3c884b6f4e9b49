# Narthex replaces the Prometheus of kube-prometheus-stack, which is installed in the namespace `monitoring`.
# docs/start/kube-prometheus-stack.md has the commands.
monitors: true
# The stack's monitors of the kubelet and the control plane name the token of the service account.
monitorFileNamespaces: [monitoring]
# Every Alertmanager needs every alert, so the pods are listed, not their service.
alertmanagers:
- kubernetes_sd_configs:
  - role: pod
    namespaces: {names: [monitoring]}
    selectors: [{role: pod, label: app.kubernetes.io/name=alertmanager}]
  relabel_configs:
  - {source_labels: [__meta_kubernetes_pod_container_port_number], regex: "9093", action: keep}
dashboards: {enabled: true}
