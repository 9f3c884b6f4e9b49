# A cluster in three zones: enter your bucket in bucket.yml, then kubectl apply -k deploy/k8s/cluster
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../base, ruler.yaml, ingester.yaml, querier.yaml, distributor.yaml, scraper.yaml, store.yaml, compactor.yaml]
components:
- ../../mixin # alerts about Narthex itself
- ../tls # or ../without-tls
- ../pods
# - ../users # passwords for HTTP
# - ../monitors # ServiceMonitor, PrometheusRule and other objects of the Prometheus Operator
secretGenerator:
- name: bucket
  files: [bucket.yml]
patches:
- {path: with-disk.yaml, target: {kind: StatefulSet}}
- {path: without-disk.yaml, target: {kind: Deployment}}
- {path: compactor-volume.yaml}
- {path: store-volume.yaml}
- {path: with-bucket.yaml, target: {name: ingester|store|compactor, kind: StatefulSet|Deployment}}
# Flags of every node. Each names the rulers, and one ingester or another, for a start without rulers.
- target: {kind: StatefulSet|Deployment}
  patch: |
    - {op: add, path: /spec/template/spec/containers/0/args/-, value: --cluster.node-id=$(POD)}
    - {op: add, path: /spec/template/spec/containers/0/args/-, value: --cluster.zone-of-node=$(NODE)}
    - {op: add, path: /spec/template/spec/containers/0/args/-, value: "--grpc.advertise-address=$(HOST):9095"}
    - {op: add, path: /spec/template/spec/containers/0/args/-, value: --storage.path=/data}
- target: {kind: StatefulSet|Deployment, name: ingester|querier|distributor|scraper|store|compactor}
  patch: |
    - {op: add, path: /spec/template/spec/containers/0/args/-, value: "--cluster.control-plane=ruler-0.ruler:9095,ruler-1.ruler:9095,ruler-2.ruler:9095,ingester:9095"}
