# Rulers and ingesters. Other nodes find them by the names of their pods.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: any}
spec:
  podManagementPolicy: Parallel
  template:
    spec:
      topologySpreadConstraints:
      - topologyKey: topology.kubernetes.io/zone
        maxSkew: 1
        whenUnsatisfiable: DoNotSchedule
        labelSelector: {matchLabels: {app.kubernetes.io/name: narthex}}
        matchLabelKeys: [app.kubernetes.io/component]
      containers:
      - name: narthex
        env:
        - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
        - {name: ROLE, valueFrom: {fieldRef: {fieldPath: "metadata.labels['app.kubernetes.io/component']"}}}
        - {name: HOST, value: $(POD).$(ROLE)}
        - {name: NARTHEX_ADMIN_CONTROL_PLANE, value: "ruler-0.ruler:9095,ruler-1.ruler:9095,ruler-2.ruler:9095"}
        ports:
        - {name: http-metrics, containerPort: 9090}
        - {name: grpc, containerPort: 9095}
