# Use instead of ../tls. Only the NetworkPolicy then keeps other pods from changing the cluster.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
- target: {kind: StatefulSet|Deployment}
  patch: |
    - {op: add, path: /spec/template/spec/containers/0/args/-, value: --grpc.insecure}
