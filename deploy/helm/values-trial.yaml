# A sharded cluster for a trial on a single Kubernetes node: separate roles, two groups of ingesters, the canary, and Garage as
# object storage. It survives the loss of a pod, but not of the node.
cluster: true
failureDomain: pod
garage: {enabled: true}
canary: {enabled: true}

replicas: {ingester: 6}
extraArgs:
  # Both groups get partitions from the start.
  ruler: [--cluster.bootstrap-ingesters=6]

resources:
  ruler: {requests: {cpu: 40m}}
  ingester: {requests: {cpu: 50m, memory: 192Mi}, limits: {memory: 1Gi}}
  querier: {requests: {cpu: 40m}}
  distributor: {requests: {cpu: 40m}}
  scraper: {requests: {cpu: 40m}}
  store: {requests: {cpu: 40m}}
  compactor: {requests: {cpu: 40m}}

storage: 10Gi
compactorStorage: 10Gi
storeStorage: 2Gi
storeCacheSize: 1GiB
retention: {time: 7d}
