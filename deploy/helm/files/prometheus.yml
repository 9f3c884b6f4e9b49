# What Narthex scrapes in a Kubernetes cluster. After a change, `kubectl apply -k` again: it is reloaded within two minutes.
global:
  scrape_interval: 30s

# Add rule files to `configMapGenerator` in kustomization.yaml.
rule_files: ["*.rules.yml"]

# Where alerts go:
# alerting:
#   alertmanagers:
#   - kubernetes_sd_configs: [{role: pod, namespaces: {names: [monitoring]}}]

# With monitors, delete the jobs whose targets a monitor has too: they would be scraped twice, and sums would double.
scrape_configs:
# Narthex itself.
- job_name: narthex
  # basic_auth: {username: narthex, password_file: /etc/web/password} # with users
  kubernetes_sd_configs:
  - role: pod
    namespaces: {own_namespace: true}
    selectors: [{role: pod, label: app.kubernetes.io/name=narthex}]
  relabel_configs:
  - {source_labels: [__meta_kubernetes_pod_container_port_name], regex: http-metrics, action: keep}
  - {source_labels: [__meta_kubernetes_pod_name], target_label: instance}
  - {source_labels: [__meta_kubernetes_pod_label_app_kubernetes_io_component], target_label: role}

# Every pod with a port whose name contains "metrics", or with the annotation prometheus.io/scrape: "true". Annotations
# prometheus.io/port, /path and /scheme say where its metrics are.
- job_name: pods
  fallback_scrape_protocol: PrometheusText0.0.4 # for pages without a Content-Type
  kubernetes_sd_configs: [{role: pod}]
  relabel_configs:
  - {source_labels: [__meta_kubernetes_pod_label_app_kubernetes_io_name], regex: narthex, action: drop}
  - {source_labels: [__meta_kubernetes_pod_phase], regex: Failed|Succeeded, action: drop}
  - source_labels: [__meta_kubernetes_pod_annotation_prometheus_io_scrape, __meta_kubernetes_pod_container_port_name]
    regex: true;.*|;.*metrics.*
    action: keep
  - {source_labels: [__meta_kubernetes_pod_annotation_prometheus_io_scheme], regex: "(https?)", target_label: __scheme__}
  - {source_labels: [__meta_kubernetes_pod_annotation_prometheus_io_path], regex: (.+), target_label: __metrics_path__}
  - source_labels: [__meta_kubernetes_pod_ip, __meta_kubernetes_pod_annotation_prometheus_io_port]
    regex: ([\d.]+);(\d+)
    replacement: $1:$2
    target_label: __address__
  - source_labels: [__meta_kubernetes_pod_ip, __meta_kubernetes_pod_annotation_prometheus_io_port]
    regex: (.*:.*);(\d+)
    replacement: "[$1]:$2"
    target_label: __address__
  - {source_labels: [__meta_kubernetes_namespace], target_label: namespace}
  - {source_labels: [__meta_kubernetes_pod_name], target_label: pod}
  # Only for a port of the container itself. Other targets of a pod have equal labels, and so are scraped once.
  - source_labels:
    - __meta_kubernetes_pod_annotation_prometheus_io_port
    - __meta_kubernetes_pod_container_port_number
    - __meta_kubernetes_pod_container_name
    regex: ;.+;(.+)
    target_label: container
  - {source_labels: [__meta_kubernetes_pod_node_name], target_label: node}
  # The series of kube-state-metrics have these labels themselves, for the objects that they describe.
  - {source_labels: &app [__meta_kubernetes_pod_label_app_kubernetes_io_name], regex: kube-state-metrics, target_label: namespace, replacement: ""}
  - {source_labels: *app, regex: kube-state-metrics, target_label: pod, replacement: ""}
  - {source_labels: *app, regex: kube-state-metrics, target_label: container, replacement: ""}
  - {source_labels: *app, regex: kube-state-metrics, target_label: node, replacement: ""}

# Each node: its kubelet, and with metrics of all containers.
- job_name: kubelet
  scheme: https
  authorization: &account {credentials_file: /var/run/secrets/kubernetes.io/serviceaccount/token}
  # Most kubelets have a certificate that nobody signed. If yours are signed: {ca_file: …, server_name: …}.
  tls_config: &kubelet {insecure_skip_verify: true}
  kubernetes_sd_configs: [{role: node}]
  relabel_configs: &node
  - {source_labels: [__meta_kubernetes_node_name], target_label: node}
- job_name: cadvisor
  metrics_path: /metrics/cadvisor
  scheme: https
  authorization: *account
  tls_config: *kubelet
  kubernetes_sd_configs: [{role: node}]
  relabel_configs: *node

# Each API server.
- job_name: apiserver
  scheme: https
  authorization: *account
  tls_config:
    ca_file: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt
    server_name: kubernetes.default.svc
  kubernetes_sd_configs:
  - role: endpointslice
    namespaces: {names: [default]}
    selectors:
    - {role: endpointslice, field: metadata.name=kubernetes}
    - {role: service, field: metadata.name=kubernetes}
