#!/usr/bin/env bash
# Copies the chart to a folder, with the current configuration, alerts and dashboards of deploy/k8s and deploy/mixin. A chart
# can read only its own files, and Flux drops links, so deploy/helm/files has copies of these.
#
#   tools/chart.sh FOLDER
#   tools/chart.sh deploy/helm        refreshes the copies
set -euo pipefail
mkdir -p "${1:?give a folder}"
out=$(realpath "$1")
cd "$(dirname "$0")/../deploy"
if [ ! "$out" -ef helm ]; then
  cp -r helm/. "$out"
fi
rm -rf "$out/files/dashboards"
cp -r k8s/base/prometheus.yml k8s/cluster/bucket.yml k8s/tls/grpc.yml mixin/alerts.yml mixin/dashboards "$out/files"
