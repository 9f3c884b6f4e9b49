# What tools/deploy-tests/test-k8s.sh monitors: two pods with metrics, and one without.
apiVersion: v1
kind: Pod
metadata: {name: port, namespace: default, labels: {app: shop}}
spec:
  containers:
  - name: shop
    image: busybox:1
    command: [sh, -c, "mkdir /www; echo shop_up 1 >/www/metrics; exec httpd -f -p 8080 -h /www"]
    ports: [{name: http-metrics, containerPort: 8080}]
---
apiVersion: v1
kind: Pod
metadata:
  name: annotation
  namespace: default
  annotations: {prometheus.io/scrape: "true", prometheus.io/port: "8080", prometheus.io/path: /own}
spec:
  containers:
  - name: own
    image: busybox:1
    command: [sh, -c, "mkdir /www; echo own_up 1 >/www/own; exec httpd -f -p 8080 -h /www"]
---
apiVersion: v1
kind: Pod
metadata: {name: neither, namespace: default}
spec:
  containers: [{name: neither, image: "busybox:1", command: [sleep, "2147483647"], ports: [{name: http, containerPort: 80}]}]
---
apiVersion: v1
kind: Service
metadata: {name: shop, namespace: default, labels: {app: shop}}
spec: {selector: {app: shop}, ports: [{name: http, port: 80, targetPort: http-metrics}]}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata: {name: shop, namespace: default}
spec:
  selector: {matchLabels: {app: shop}}
  endpoints: [{port: http, interval: 5s, fallbackScrapeProtocol: PrometheusText0.0.4}]
---
# Narthex has no right to read secrets.
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata: {name: wrong, namespace: default}
spec:
  selector: {matchLabels: {app: shop}}
  endpoints: [{port: http, bearerTokenSecret: {name: access, key: token}}]
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {name: shop, namespace: default}
spec:
  groups:
  - name: shop
    interval: 5s
    rules: [{record: "shop:up:sum", expr: "sum(up{job='shop'})"}]
