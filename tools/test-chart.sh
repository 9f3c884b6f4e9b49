#!/usr/bin/env bash
# Renders the chart with several values, and checks the result. Needs helm and kubectl, and no Kubernetes.
set -euo pipefail
cd "$(dirname "$0")/.."
chart=$(mktemp -d)
trap 'rm -rf "$chart"' EXIT
tools/chart.sh "$chart"

# count N TEXT VALUES [FLAGS…]: N lines of the manifests, or of the error, have this text.
count() {
  local found
  found=$(helm template narthex "$chart" --namespace=narthex --set="$3" "${@:4}" 2>&1 | grep -v '\.yml: "' | grep -cF -- "$2" || true)
  [ "$found" = "$1" ] || { echo "with ${*:3}: $found lines have $2, not $1"; exit 1; }
}

count 1 retention.size=40GB storage=50Gi
count 1 retention.size=400GB storage=500Gi
count 1 retention.size=76293MB storage=100G
count 1 retention.size=7GB retention.size=7GB
count 1 'storage must be a size' storage=much
count 1 retention.time=90d retention.time=90d
count 1 retention.time=0s cluster=true
count 0 retention.size cluster=true
count 1 '"memory":"9Gi"' cluster=true,resources.ingester.limits.memory=9Gi
count 1 'replicas: 6' cluster=true,replicas.ingester=6
count 1 --query.timeout=1m 'cluster=true,extraArgs.querier={--query.timeout=1m}'
count 4 'storageClassName: "fast"' cluster=true,storageClass=fast
count 1 'storage: 200Gi' cluster=true,compactorStorage=200Gi
count 1 'storage: 90Gi' cluster=true,storeStorage=90Gi
count 1 cache-size=60GiB cluster=true,storeCacheSize=60GiB
count 1 'kind: Ingress' ingress.host=a.example
count 2 --web.external-url=https://a.example cluster=true,ingress.host=a.example,ingress.tlsSecret=a
count 0 --kubernetes.monitors cluster=true
count 2 'file-namespaces=$(NAMESPACE),a"' 'cluster=true,monitors=true,monitorFileNamespaces={a}'
count 3 'name: narthex-in-other' monitors=true --namespace=other
count 3 'name: narthex-monitors-in-other' monitors=true --namespace=other
count 0 --compactor.format cluster=true
count 1 --compactor.format=parquet blockFormat=parquet
count 1 --compactor.format=prometheus cluster=true,blockFormat=prometheus
count 1 'blockFormat must be' blockFormat=csv
count 0 --web.enable-block-upload cluster=true
count 1 --web.enable-block-upload blockUpload=true
count 1 --web.enable-block-upload cluster=true,blockUpload=true
count 1 'sessionAffinity: ClientIP' cluster=true
count 7 --web.public-probes cluster=true,users=true
count 7 --grpc.config.file cluster=true
count 1 '"tls.key"' cluster=true
count 7 'secretName: own' cluster=true,tls.secret=own --is-upgrade
count 7 --grpc.insecure cluster=true,tls.enabled=false --is-upgrade
count 1 'has no certificate' cluster=true --is-upgrade
count 1 '"tls.key"' cluster=true,tls.createOnUpgrade=true --is-upgrade
count 0 backup cluster=true
count 1 'either bucketSecret or volumeClaim' backup.schedule=@daily
count 1 'kind: CronJob' backup.schedule=@daily,backup.volumeClaim=a
count 1 --web.enable-backup-api backup.schedule=@daily,backup.volumeClaim=a
count 1 --web.enable-backup-api cluster=true,backup.schedule=@daily,backup.bucketSecret=a
count 1 --compactor-url cluster=true,backup.schedule=@daily,backup.bucketSecret=a
count 1 --http.config.file users=true,backup.schedule=@daily,backup.bucketSecret=a
echo "the chart holds"
