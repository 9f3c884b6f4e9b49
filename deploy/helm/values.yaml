# The image that you built.
image: narthex:local
# Empty for Kubernetes' default.
imagePullPolicy: ""

## Size

# Separate roles in three zones, in the place of the pods of the role `all`. Needs a bucket.
cluster: false

replicas:
  # Without `cluster`: 1, or 3 equal pods, which need a bucket and three nodes. An upgrade from 1 to 3 keeps the data.
  all: 1
  # With `cluster`. Ingesters are added in threes, and drained before they are removed. There are always three rulers.
  ingester: 3
  querier: 2
  distributor: 2
  scraper: 2
  store: 2
  compactor: 1
# Roles whose number of pods is left to an autoscaler of yours, such as [querier, distributor]. Not ingester or ruler. The upgrade
# that adds a role here may leave it one pod until the autoscaler acts. No autoscaler was ever run with the chart.
autoscaled: []
# Autoscalers that the chart makes, for querier, distributor and scraper: {querier: {min: 2, max: 8, cpu: 700m}}. `cpu` is the mean
# use of a pod to aim at, and needs the metrics server. `metrics` replaces it, in the form of a HorizontalPodAutoscaler.
autoscalers: {}

resources:
  all: {requests: {cpu: 250m, memory: 512Mi}, limits: {memory: 4Gi}}
  ruler: {requests: {cpu: 100m, memory: 128Mi}, limits: {memory: 1Gi}}
  ingester: {requests: {cpu: 250m, memory: 512Mi}, limits: {memory: 4Gi}}
  querier: {requests: {cpu: 100m, memory: 128Mi}, limits: {memory: 2Gi}}
  distributor: {requests: {cpu: 100m, memory: 128Mi}, limits: {memory: 1Gi}}
  scraper: {requests: {cpu: 100m, memory: 128Mi}, limits: {memory: 1Gi}}
  store: {requests: {cpu: 100m, memory: 128Mi}, limits: {memory: 2Gi}}
  compactor: {requests: {cpu: 100m, memory: 128Mi}, limits: {memory: 2Gi}}

# Of the role `all`. With Parallel, a pod that cannot start does not keep later pods from being created. Kubernetes refuses an
# upgrade that changes this; docs/start/kubernetes.md says what to do.
podManagementPolicy: ""

## Storage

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

# Where blocks are stored, as text or as a map: docs/guides/storage.md. Each release needs its own bucket or prefix. Without a
# bucket, one pod keeps its blocks on its volume.
bucket:
# In the place of `bucket`: a secret of your own with the key bucket.yml. Restart the pods after you change it.
bucketSecret: ""

retention:
  # How long samples are kept, such as 90d; 0s is for ever. Several pods need at least 2d. Empty: 15d, with `cluster` for ever.
  time: ""
  # The most bytes that are kept, such as 400GB; 0B is no limit. Empty: 80 % of storage, with a bucket no limit.
  size: ""

# The format of merged and older blocks: parquet, or prometheus for the way back. Empty: blocks keep their format. Read
# docs/guides/parquet.md first: Thanos and promtool cannot read Parquet blocks.
blockFormat: ""

# Whether `narthex tool import` and `restore` may upload blocks: to the service `narthex`, with `cluster` to `compactor`.
blockUpload: false

# With a schedule, such as "17 * * * *", a CronJob runs `narthex tool backup`. docs/guides/backup.md says how to restore.
backup:
  schedule: ""
  # One of these two: a secret whose key bucket.yml describes another bucket, or an existing claim of a volume.
  bucketSecret: ""
  volumeClaim: ""
  # With a bucket: a volume for the largest block. It exists as long as the pod of a run.
  scratchStorage: 80Gi
  # A run that takes longer fails, so that the next one can begin.
  deadlineSeconds: 21600
  # How many failed runs are kept with their logs.
  failedJobs: 2
  # Such as [--prune].
  extraArgs: []
  resources: {requests: {cpu: 100m, memory: 256Mi}, limits: {memory: 2Gi}}

# Runs `narthex tool canary`: docs/reference/canary.md. The job `pods` scrapes it. Without that job, add a PodMonitor for the
# label app.kubernetes.io/name=narthex-canary, or its alerts cannot fire.
canary:
  enabled: false
  # Such as [--tenant=canary].
  extraArgs: []
  resources: {requests: {cpu: 10m, memory: 32Mi}, limits: {memory: 256Mi}}

## Scraping and rules

# Your own prometheus.yml, as text or as a map. Empty: files/prometheus.yml. The next three values add to either.
# In a map, quote strings such as "1.10" and "NO": Helm reads them as 1.1 and false before the chart gets them.
config:
# Such as {cluster: paris}.
externalLabels: {}
# Each is an address, such as alertmanager.monitoring:9093, or an entry of `alerting.alertmanagers`.
alertmanagers: []
# More entries of `scrape_configs`.
extraScrapeConfigs: []
# More rights for their discovery, such as [{apiGroups: [""], resources: [services, endpoints], verbs: [list, watch]}].
extraClusterRoleRules: []

# Switches the jobs of files/prometheus.yml on or off: narthex, pods, kubelet, cadvisor, apiserver. By default all are on. With
# `monitors` only narthex is, so that no target is scraped twice. Such as {kubelet: true, cadvisor: true}.
defaultJobs: {}

# Rule files by name. Names end with .rules.yml.
rules:
  # `builtin` stands for the alerts about Narthex in files/alerts.yml; null leaves them out.
  narthex.rules.yml: builtin

# Whether to take jobs and rules from objects of the Prometheus Operator.
monitors: false
# Selectors for the labels of these objects and of their namespaces, such as team=shop. Empty for all.
monitorSelector: ""
monitorNamespaceSelector: ""
# Namespaces whose objects may name local files, besides that of the release.
monitorFileNamespaces: []

# Our dashboards as ConfigMaps, for the sidecar of Grafana's chart.
dashboards:
  enabled: false
  # Empty for that of the release.
  namespace: ""
  # Empty for {grafana_dashboard: "1"}.
  labels: {}
  annotations: {}

## Access

# The URL under which users reach Narthex, for links in alerts. Empty: that of the ingress, if there is one.
externalUrl: ""
# With a host, an ingress leads to queries, remote write and the web page.
ingress:
  host: ""
  className: ""
  annotations: {}
  # A secret with the certificate of the host.
  tlsSecret: ""

# Accepts OpenTelemetry's metrics: over HTTP on port 9090, and over gRPC on this port of the services.
otlp:
  enabled: false
  port: 4317

# Whether HTTP needs passwords, from the secret `web`. docs/start/kubernetes.md says how to make it.
users: false

# The tenants file, as text or as a map: docs/guides/tenants.md.
tenants:

# TLS between pods, unless there is only one.
tls:
  enabled: true
  # A secret of your own with tls.crt, tls.key and ca.crt, for the name narthex-node. Empty: the chart makes one when it is
  # installed, and keeps it. Tools that only render charts, such as Argo CD, need one of your own, or certManager.
  # With node-tls, you take over the secret that the chart has made.
  secret: ""
  # Lets cert-manager make and renew the secret.
  certManager:
    enabled: false
    # Such as {kind: ClusterIssuer, name: internal}. The issuer must supply ca.crt, and whoever gets a certificate from it can
    # join the cluster. Empty: the chart adds an authority for this release alone.
    issuerRef: {}
  # Allows an upgrade to make the certificate. Read "From a cluster without TLS" in docs/start/kubernetes.md first.
  createOnUpgrade: false

## All objects

commonLabels: {}
commonAnnotations: {}
# Leaves runAsUser, runAsGroup and fsGroup of all pods to OpenShift. The chart was never run there.
openshift: false

## All pods, with those of the backup and the canary

serviceAccount:
  # False for an account that exists. The chart grants it the rights for discovery in both cases.
  create: true
  # Empty for narthex.
  name: ""
  # Such as {eks.amazonaws.com/role-arn: …}.
  annotations: {}
# Such as [{name: registry}].
imagePullSecrets: []
nodeSelector: {}
tolerations: []
affinity: {}
# Adds to the chart's constraints, and replaces those with the same topologyKey. By the chart's, three equal pods need three
# nodes, rulers and ingesters need three zones, and all other pods prefer different zones.
topologySpreadConstraints: []
priorityClassName: ""
podLabels: {}
podAnnotations: {}
# These two change single keys of contexts that meet the `restricted` standard. Null removes a key, but Helm drops such
# nulls if this chart is a dependency of another.
podSecurityContext: {}
securityContext: {}
extraEnv: []
extraEnvFrom: []
extraVolumes: []
extraVolumeMounts: []

## Single roles: all, ruler, ingester, querier, distributor, scraper, store, compactor

# The values of "All pods" for one role, `backup` or `canary`, such as {ingester: {nodeSelector: {disk: ssd}}}. A role's value
# changes single keys of a map, adds to a list named extra…, and replaces any other value. A role with `serviceAccount` gets an
# account of its own, by default narthex-ROLE.
roles: {}

# More flags by role, such as {querier: [--query.timeout=1m]}.
extraArgs: {}
