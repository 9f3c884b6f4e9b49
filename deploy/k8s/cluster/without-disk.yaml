# The other roles. Their data is a cache.
apiVersion: apps/v1
kind: Deployment
metadata: {name: any}
spec:
  template:
    spec:
      topologySpreadConstraints:
      - topologyKey: topology.kubernetes.io/zone
        maxSkew: 1
        whenUnsatisfiable: ScheduleAnyway
        labelSelector: {matchLabels: {app.kubernetes.io/name: narthex}}
        matchLabelKeys: [app.kubernetes.io/component]
      containers:
      - name: narthex
        env:
        - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
        - {name: HOST, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
        - {name: NARTHEX_ADMIN_CONTROL_PLANE, value: "ruler-0.ruler:9095,ruler-1.ruler:9095,ruler-2.ruler:9095"}
        ports:
        - {name: http-metrics, containerPort: 9090}
        - {name: grpc, containerPort: 9095}
        readinessProbe:
          httpGet: {path: /-/ready, port: http-metrics}
          periodSeconds: 5
          timeoutSeconds: 5
      volumes:
      - {name: data, emptyDir: {}}
