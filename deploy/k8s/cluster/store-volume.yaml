# For the page cache of 10 GiB and for index headers. The volume ends with its pod.
apiVersion: apps/v1
kind: Deployment
metadata: {name: store}
spec:
  template:
    spec:
      volumes:
      - name: data
        emptyDir: null
        ephemeral:
          volumeClaimTemplate:
            spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 20Gi}}}
