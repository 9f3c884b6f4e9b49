apiVersion: apps/v1
kind: StatefulSet
metadata: {name: narthex}
spec:
  serviceName: narthex
  replicas: 1
  selector: {matchLabels: {app.kubernetes.io/name: narthex}}
  template:
    metadata: {labels: {app.kubernetes.io/name: narthex, app.kubernetes.io/component: all, front-door: "true"}}
    spec:
      containers:
      - name: narthex
        image: narthex
        args:
        - all
        - --config.file=/etc/narthex/prometheus.yml
        - --config.auto-reload
        - --storage.path=/data
        - --storage.tsdb.retention.time=15d
        - --storage.tsdb.retention.size=40GB # below the size of the volume
        - --web.enable-remote-write-receiver
        # - --web.enable-block-upload # for `narthex tool import` and `restore`
        ports: [{name: http-metrics, containerPort: 9090}]
        readinessProbe:
          httpGet: {path: /-/ready, port: http-metrics}
          periodSeconds: 5
          timeoutSeconds: 5
        resources:
          requests: {cpu: 250m, memory: 512Mi}
          limits: {memory: 4Gi}
  volumeClaimTemplates:
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 50Gi}}}
