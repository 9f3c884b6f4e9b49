# A cluster in three zones in the place of one pod.
cluster: false

# The size of each volume with samples. Kubernetes refuses an upgrade that changes this or storageClass; docs/start/kubernetes.md
# says how to enlarge volumes.
storage: 50Gi
# Empty for the default class.
storageClass: ""
# The volume on which the compactor of a cluster merges blocks.
compactorStorage: 80Gi
# The volume of each store, for its page cache and index headers, and the size of that cache.
storeStorage: 20Gi
storeCacheSize: 10GiB

retention:
  # How long samples are kept, such as 90d; 0s is for ever. Empty: 15d for one pod, for ever for a cluster.
  time: ""
  # The most bytes that are kept, such as 400GB; 0B is no limit. Empty: 80 % of storage for one pod, no limit for a cluster.
  size: ""

# The format of merged and older blocks: parquet, or prometheus for the way back. Empty: blocks keep their format. Read
# docs/guides/parquet.md first: Thanos and promtool cannot read Parquet blocks.
blockFormat: ""

# The URL under which users reach Narthex, for links in alerts. Empty: that of the ingress, if there is one.
externalUrl: ""
# With a host, an ingress leads to queries, remote write and the web page.
ingress:
  host: ""
  className: ""
  annotations: {}
  # A secret with the certificate of the host.
  tlsSecret: ""

# Whether `narthex tool import` and `restore` may upload blocks: to the service `narthex`, in a cluster to `compactor`.
blockUpload: false

# Whether HTTP needs passwords, from the secret `web`. docs/start/kubernetes.md says how to make it.
users: false

# TLS between the nodes of a cluster.
tls:
  enabled: true
  # A secret of your own with tls.crt, tls.key and ca.crt, for the name narthex-node. Empty: the chart makes one when it is
  # installed, and keeps it. Tools that only render charts, such as Argo CD, need one of your own.
  secret: ""
  # Allows an upgrade to make the certificate. Read "From a cluster without TLS" in docs/start/kubernetes.md first.
  createOnUpgrade: false

# Whether to take jobs and rules from objects of the Prometheus Operator.
monitors: false
# Selectors for the labels of these objects and of their namespaces, such as team=shop. Empty for all.
monitorSelector: ""
monitorNamespaceSelector: ""
# Namespaces whose objects may name local files, besides that of the release.
monitorFileNamespaces: []

# With a schedule, such as "17 * * * *", a CronJob runs `narthex tool backup`. docs/guides/backup.md says how to restore.
backup:
  schedule: ""
  # One of these two: a secret whose key bucket.yml describes another bucket, or an existing claim of a volume.
  bucketSecret: ""
  volumeClaim: ""
  # With a bucket: a volume for the largest block, which exists for each run.
  scratchStorage: 80Gi
  # Such as [--prune].
  extraArgs: []
  resources: {requests: {cpu: 100m, memory: 256Mi}, limits: {memory: 2Gi}}

# More flags by role, such as {querier: [--query.timeout=1m]}. The role of one pod is `all`.
extraArgs: {}
