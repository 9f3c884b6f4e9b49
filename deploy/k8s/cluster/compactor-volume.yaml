# A merged block has up to 64 GiB, which would get pods evicted from the disk of the node. The volume ends with its pod.
apiVersion: apps/v1
kind: Deployment
metadata: {name: compactor}
spec:
  template:
    spec:
      volumes:
      - name: data
        emptyDir: null
        ephemeral:
          volumeClaimTemplate:
            spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 80Gi}}}
