# TLS between nodes. Pods wait for the secret node-tls with tls.crt, tls.key and ca.crt; docs/start/kubernetes.md says how to make it.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
configMapGenerator:
- name: grpc
  files: [grpc.yml]
  options: {disableNameSuffixHash: true}
patches:
- {path: volumes.yaml, target: {kind: StatefulSet|Deployment}}
- target: {kind: StatefulSet|Deployment}
  patch: |
    - {op: add, path: /spec/template/spec/containers/0/args/-, value: --grpc.config.file=/etc/grpc/grpc.yml}
