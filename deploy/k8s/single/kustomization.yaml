# One pod with one volume: kubectl apply -k deploy/k8s/single
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../base, narthex.yaml]
components:
- ../../mixin # alerts about Narthex itself
- ../pods
# - ../users # passwords for HTTP
# - ../monitors # ServiceMonitor, PrometheusRule and other objects of the Prometheus Operator
