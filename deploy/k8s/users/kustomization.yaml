# Passwords for HTTP, from the secret `web`. docs/start/kubernetes.md says how to make it.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
- target: {kind: StatefulSet|Deployment}
  patch: |
    - {op: add, path: /spec/template/spec/containers/0/args/-, value: --web.config.file=/etc/web/web.yml}
    - {op: add, path: /spec/template/spec/containers/0/args/-, value: --web.public-probes}
