# The image that you built.
image: narthex:local
# Empty for Kubernetes' default.
imagePullPolicy: ""

## Topology

# Runs each role as its own workload (microservices mode) instead of all-in-one pods. Needs object storage.
cluster: false
# With `cluster`: the failure domain that the three replicas of a sample never share. It cannot be changed later.
#   zone  needs three availability zones.
#   node  for a single availability zone. Needs one Kubernetes node per ingester.
#   pod   for trials. All pods may run on one node.
failureDomain: zone
# Queries and rules read from the ingesters in their own zone, which reduces cross-zone traffic: docs/guides/cost.md. It also
# enforces an even spread of queriers over the zones, so run a multiple of three.
preferOwnZone: false

replicas:
  # Without `cluster`: 1 or 3 all-in-one pods. Three need object storage and three nodes. Scaling from 1 to 3 keeps the data.
  all: 1
  # With `cluster`. Ingesters scale in groups of three, and must be drained before scaling in. There are always three rulers.
  ingester: 3
  querier: 2
  distributor: 2
  scraper: 2
  store: 2
  compactor: 1
# Roles whose replicas your own autoscaler manages, such as [querier, distributor]. Not ingester or ruler. The upgrade that adds a
# role here may leave it with one pod until the autoscaler acts. The chart was never tested with a live autoscaler.
autoscaled: []
# HorizontalPodAutoscalers for querier, distributor and scraper: {querier: {min: 2, max: 8, cpu: 700m}}. `cpu` is the target
# average usage per pod, and needs metrics-server. `metrics` replaces it, in the format of the HPA's spec.metrics.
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

# For all-in-one pods. With Parallel, a pod that cannot start does not block the creation of later pods. The field is immutable;
# docs/reference/kubernetes.md shows how to change it.
podManagementPolicy: ""

## Upgrades

# For ingesters, rulers and all-in-one pods. With OnDelete, an upgrade restarts none of them, and a pod is updated when you delete
# it. Use it to repair a broken pod first: docs/operate/upgrades.md.
updateStrategy: RollingUpdate

# A pre-upgrade hook that refuses to restart stateful pods while a group or Raft is degraded, and verifies `confirmDrain`:
# docs/operate/upgrades.md.
upgradeCheck:
  enabled: true
  # Also renders the hook where the chart cannot look up live objects (helm template, Argo CD). It then runs before every sync.
  # Set it only once the cluster runs.
  withoutLookup: false
  # Skips the restart check for one version of the pod templates, which risks an outage. A rejected upgrade prints the value.
  skipFor: ""
  # Includes scheduling and pulling the image. Keep it below Helm's --timeout.
  deadlineSeconds: 120
  # Added to those of the Raft voters, for example to disable sidecar injection.
  podLabels: {}
  podAnnotations: {}
  resources: {requests: {cpu: 10m, memory: 32Mi}, limits: {cpu: 500m, memory: 256Mi}}

# Confirms that the ingesters that a lower replicas.ingester removes are drained. The rejected upgrade prints the value.
confirmDrain: ""

## Storage

# The volume size of each ingester or all-in-one pod. This and storageClass are immutable; docs/reference/kubernetes.md shows how
# to resize volumes.
storage: 50Gi
# Empty for the default class.
storageClass: ""
# The size of the compactor's ephemeral scratch volume.
compactorStorage: 80Gi
# The size of each store's ephemeral volume, which holds its page cache and index headers, and the size of that cache.
storeStorage: 20Gi
storeCacheSize: 10GiB

# The object storage configuration, as text or as a map: docs/guides/storage.md. Each release needs its own bucket or prefix.
# Without it, a single pod keeps its blocks on its volume.
bucket:
# Instead of `bucket`: an existing Secret with the key bucket.yml. Restart the pods after you change it.
bucketSecret: ""
# Instead of `bucket`, for trials: runs Garage, an S3-compatible object store, as one pod without replication.
garage:
  enabled: false
  image: dxflrs/garage:v2.2.0
  storage: 20Gi
  resources: {requests: {cpu: 40m, memory: 128Mi}, limits: {memory: 1Gi}}

retention:
  # Time-based retention, such as 90d; 0s is unlimited. A cluster needs at least 2d. Empty: 15d, or unlimited with a bucket.
  time: ""
  # Size-based retention, such as 400GB; 0B is unlimited. Empty: 80 % of `storage`, or unlimited with object storage.
  size: ""

# The format of compacted and older blocks: parquet, or prometheus to convert them back. Empty: blocks keep their format. Read
# docs/guides/parquet.md first: Thanos and promtool cannot read Parquet blocks.
blockFormat: ""

# Whether `narthex tool import` and `restore` may upload blocks: to the service `narthex`, with `cluster` to `compactor`.
blockUpload: false

# With a schedule, such as "17 * * * *", a CronJob runs `narthex tool backup`. docs/guides/backup.md says how to restore.
backup:
  schedule: ""
  # The destination: either a Secret whose key bucket.yml describes another bucket, or an existing PersistentVolumeClaim.
  bucketSecret: ""
  volumeClaim: ""
  # With bucketSecret: the size of an ephemeral volume, which must fit the largest block.
  scratchStorage: 80Gi
  # The Job's activeDeadlineSeconds, so that a stuck backup does not block the next one.
  deadlineSeconds: 21600
  # The number of failed Jobs to keep, with their logs.
  failedJobs: 2
  # Such as [--prune].
  extraArgs: []
  resources: {requests: {cpu: 100m, memory: 256Mi}, limits: {memory: 2Gi}}

# Runs `narthex tool canary` continuously, and in `helm test`: docs/reference/canary.md. The job `pods` scrapes it. Without that
# job, add a PodMonitor for the label app.kubernetes.io/name=narthex-canary, or its alerts cannot fire.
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
# Additional `scrape_configs`.
extraScrapeConfigs: []
# Additional RBAC rules for service discovery: [{apiGroups: [""], resources: [services, endpoints], verbs: [list, watch]}].
extraClusterRoleRules: []

# Enables or disables the jobs of files/prometheus.yml: narthex, pods, kubelet, cadvisor, apiserver. By default all are enabled.
# With `monitors` only narthex is, so that no target is scraped twice. Such as {kubelet: true, cadvisor: true}.
defaultJobs: {}

# Rule files by name. Names end with .rules.yml.
rules:
  # `builtin` stands for the alerts about Narthex in files/alerts.yml; null leaves them out.
  narthex.rules.yml: builtin

# Reads ServiceMonitors, PrometheusRules and the other resources of the Prometheus Operator.
monitors: false
# Label selectors for these resources and for their namespaces, such as team=shop. Empty selects all.
monitorSelector: ""
monitorNamespaceSelector: ""
# Namespaces whose monitors may reference local files, in addition to the release's namespace.
monitorFileNamespaces: []

# Our dashboards as ConfigMaps, for the sidecar of Grafana's chart.
dashboards:
  enabled: false
  # Empty for the release's namespace.
  namespace: ""
  # Empty for {grafana_dashboard: "1"}.
  labels: {}
  annotations: {}

## Access

# The external URL, for links in alerts. Empty: the URL of the Ingress, if there is one.
externalUrl: ""
# With a host, an Ingress exposes queries, remote write and the web UI.
ingress:
  host: ""
  # Whether the Ingress checks credentials, or admits only trusted clients. Otherwise it needs `users`.
  authenticates: false
  className: ""
  annotations: {}
  # A Secret with the host's TLS certificate.
  tlsSecret: ""

# Enables the OTLP receiver: HTTP on port 9090, and gRPC on this port of the Services.
otlp:
  enabled: false
  port: 4317

# Enables basic authentication with the users in the Secret `web`. docs/start/kubernetes.md shows how to create it.
users: false

# The tenants file, as text or as a map: docs/guides/tenants.md.
tenants:

# mTLS between the pods of a cluster.
tls:
  enabled: true
  # An existing Secret with tls.crt, tls.key and ca.crt, for the DNS name narthex-node. Empty: the chart generates one on install,
  # and keeps it. Tools that only render charts, such as Argo CD, need an existing Secret or certManager. With node-tls, you take
  # over the generated Secret.
  secret: ""
  # Lets cert-manager issue and renew the certificate.
  certManager:
    enabled: false
    # Such as {kind: ClusterIssuer, name: internal}. The issuer must supply ca.crt, and any certificate that it issues grants
    # access to the cluster. Empty: the chart adds a CA for this release.
    issuerRef: {}
  # Allows an upgrade to generate the certificate. Read "From a cluster without TLS" in docs/start/kubernetes.md first.
  createOnUpgrade: false

## All objects

commonLabels: {}
commonAnnotations: {}
# Leaves runAsUser, runAsGroup and fsGroup of all pods to OpenShift. The chart was never run there.
openshift: false

## All pods, including the backup, the canary and Garage

serviceAccount:
  # False for an existing ServiceAccount. In both cases, the chart grants it the RBAC permissions for service discovery.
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
# Adds to the chart's constraints, and replaces those with the same topologyKey. By default, three all-in-one pods need three
# nodes, rulers and ingesters need three failure domains, and all other pods prefer different ones.
topologySpreadConstraints: []
priorityClassName: ""
podLabels: {}
podAnnotations: {}
# These two override keys of the default contexts, which meet the `restricted` Pod Security Standard. Null removes a key, but Helm
# drops such nulls if this chart is a subchart.
podSecurityContext: {}
securityContext: {}
extraEnv: []
extraEnvFrom: []
extraVolumes: []
extraVolumeMounts: []

## Per role: all, ruler, ingester, querier, distributor, scraper, store, compactor

# Overrides the values of "All pods" for a role, `backup`, `canary` or `garage`, such as {ingester: {nodeSelector: {disk: ssd}}}.
# Maps are merged by key, lists named extra… are appended, and other values are replaced. A role with `serviceAccount` gets its
# own ServiceAccount, by default narthex-ROLE.
roles: {}

# Additional flags by role, such as {querier: [--query.timeout=1m]}.
extraArgs: {}
