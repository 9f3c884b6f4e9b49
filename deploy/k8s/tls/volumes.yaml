apiVersion: apps/v1
kind: StatefulSet
metadata: {name: any}
spec:
  template:
    spec:
      containers:
      - name: narthex
        env: [{name: NARTHEX_ADMIN_GRPC_CONFIG_FILE, value: /etc/grpc/grpc.yml}]
        volumeMounts:
        - {name: grpc, mountPath: /etc/grpc}
        - {name: tls, mountPath: /etc/tls}
      volumes:
      - {name: grpc, configMap: {name: grpc}}
      - {name: tls, secret: {secretName: node-tls}}
