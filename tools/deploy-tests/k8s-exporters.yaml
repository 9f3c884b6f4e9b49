# What tools/test-chart-upgrade.sh puts behind the services of kube-prometheus. The exporters serve TLS themselves, in the
# place of kube-rbac-proxy. tools/k8s-image.sh names every program narthex.
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: node-exporter, namespace: monitoring}
spec:
  selector: {matchLabels: {app.kubernetes.io/name: node-exporter}}
  template:
    metadata:
      labels: {app.kubernetes.io/name: node-exporter, app.kubernetes.io/component: exporter, app.kubernetes.io/part-of: kube-prometheus}
      # The default job `pods` would scrape these pods, too.
      annotations: {prometheus.io/scrape: "true", prometheus.io/scheme: https}
    spec:
      containers:
      - name: node-exporter
        image: node-exporter:test
        command: [narthex, --web.config.file=/tls/web.yml]
        ports: [{name: https, containerPort: 9100}]
        resources: {requests: {cpu: 100m}}
        volumeMounts: [{name: tls, mountPath: /tls}]
      volumes: [{name: tls, secret: {secretName: tls}}]
---
apiVersion: v1
kind: Pod
metadata:
  name: kube-state-metrics
  namespace: monitoring
  labels: {app.kubernetes.io/name: kube-state-metrics, app.kubernetes.io/component: exporter, app.kubernetes.io/part-of: kube-prometheus}
spec:
  serviceAccountName: kube-state-metrics
  automountServiceAccountToken: true
  containers:
  - name: kube-state-metrics
    image: kube-state-metrics:test
    command: [narthex, --port=8443, --telemetry-port=9443, --tls-config=/tls/web.yml]
    ports: [{name: https-main, containerPort: 8443}, {name: https-self, containerPort: 9443}]
    resources: {requests: {cpu: 100m}}
    volumeMounts: [{name: tls, mountPath: /tls}]
  volumes: [{name: tls, secret: {secretName: tls}}]
---
# The Prometheus Operator makes these two.
apiVersion: v1
kind: Service
metadata: {name: kubelet, namespace: kube-system, labels: {app.kubernetes.io/name: kubelet}}
spec: {clusterIP: None, ports: [{name: https-metrics, port: 10250}]}
---
apiVersion: v1
kind: Endpoints
metadata: {name: kubelet, namespace: kube-system, labels: {app.kubernetes.io/name: kubelet}}
subsets:
- ports: [{name: https-metrics, port: 10250}]
  addresses:
  - {ip: 10.90.0.11, nodeName: node-1, targetRef: {kind: Node, name: node-1}}
  - {ip: 10.90.0.12, nodeName: node-2, targetRef: {kind: Node, name: node-2}}
  - {ip: 10.90.0.13, nodeName: node-3, targetRef: {kind: Node, name: node-3}}
