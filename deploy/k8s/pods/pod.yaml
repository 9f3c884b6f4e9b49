apiVersion: apps/v1
kind: StatefulSet
metadata: {name: any} # every StatefulSet and Deployment
spec:
  template:
    spec:
      serviceAccountName: narthex
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65534
        runAsGroup: 65534
        fsGroup: 65534
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      # After SIGTERM, Narthex finishes open requests and writes what is in memory to disk.
      terminationGracePeriodSeconds: 120
      containers:
      - name: narthex
        env: [{name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}]
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities: {drop: [ALL]}
        # Services send new requests until they know that the pod ends.
        lifecycle: {preStop: {exec: {command: [sleep, "5"]}}}
        livenessProbe:
          httpGet: {path: /-/healthy, port: http-metrics}
          periodSeconds: 10
          timeoutSeconds: 5
          failureThreshold: 6
        volumeMounts:
        - {name: config, mountPath: /etc/narthex}
        - {name: web, mountPath: /etc/web}
        - {name: data, mountPath: /data}
      volumes:
      - name: config
        configMap: {name: narthex}
      - name: web
        secret: {secretName: web, optional: true}
