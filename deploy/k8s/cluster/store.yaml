# They read blocks of the bucket.
apiVersion: apps/v1
kind: Deployment
metadata: {name: store}
spec:
  replicas: 2
  selector: {matchLabels: {app.kubernetes.io/name: narthex, app.kubernetes.io/component: store}}
  template:
    metadata: {labels: {app.kubernetes.io/name: narthex, app.kubernetes.io/component: store}}
    spec:
      containers:
      - name: narthex
        image: narthex
        args:
        - store
        - --objstore.config-file=/etc/bucket/bucket.yml
        - --objstore.cache-size=10GiB # half of store-volume.yaml
        resources:
          requests: {cpu: 100m, memory: 128Mi}
          limits: {memory: 2Gi}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: store}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app.kubernetes.io/name: narthex, app.kubernetes.io/component: store}}
