#!/usr/bin/env bash
# `make test-k8s`: starts a Kubernetes with three nodes (tools/k8s.sh) and installs both overlays of deploy/k8s in turn. Writes
# to the cluster while pods are deleted, a node loses power, an ingester loses its volume, everything is restarted, and three
# ingesters are added. Checks with the ledger that nothing acknowledged was lost. Needs root, and micromamba for Kubernetes'
# programs. What it downloads stays in K8S_DIR for the next run.
#
# With K8S_BUILD=kube-router, network policies are enforced and tested, too.
#
#   tools/test-k8s.sh PATH-TO-NARTHEX PATH-TO-CHAOS-LEDGER
set -euo pipefail
cd "$(dirname "$0")/.."
binary=$(realpath "$1") ledger=$(realpath "$2")
work=$(mktemp -d)
k8s() { tools/k8s.sh "$@"; }
k() { k8s kubectl --namespace=narthex "$@"; }
say() { printf '[%4d s] %s\n' "$SECONDS" "$*"; }
background=()

finish() {
  status=$?
  if [ $status != 0 ]; then
    { k get pods -o wide; k get events --field-selector=type=Warning --sort-by=.lastTimestamp | tail -n 30; } 2>&1 || true
    for pod in $(k get pods -o name 2>/dev/null); do echo "== $pod"; k logs --tail=15 "$pod" || true; done 2>&1 | cut -c 1-400
    tail -n 3 "$work"/*.log || true
  fi
  [ ${#background[@]} = 0 ] || kill "${background[@]}" 2>/dev/null || true
  k8s down
  k8s forget
  rm -rf "$work"
  exit $status
}
trap finish EXIT

# until_ok WHAT COMMAND...: waits up to three minutes for a command to succeed.
until_ok() {
  local what=$1 end=$((SECONDS + 180)); shift
  until "$@" >"$work/last" 2>&1; do
    ((SECONDS < end)) || { say "$what: not within three minutes"; tail -n 20 "$work/last"; return 1; }
    sleep 1
  done
  say "$what"
}
ask() { k8s run curl -fsS -m 10 -G http://narthex.narthex:9090/api/v1/query --data-urlencode "query=$1"; }
holds() { ask "$1" | tee /dev/stderr | grep -q '"value":\['; }
shows() { k8s run curl -fsS -m 10 "http://narthex.narthex:9090/api/v1/$1" | tee /dev/stderr | grep -q -- "$2"; }
# The Helm chart, with the same settings, changes nothing. The name of a secret ends with a hash of it.
chart_is_equal() {
  local secret
  secret=$(k get secrets -o name | sed -n 's|.*/bucket-||p')
  k8s run bash -o pipefail -c "helm template narthex '$work/chart' --namespace=narthex --set-file=config='$work/k8s/base/prometheus.yml' $* |
    sed -E 's/(ame: bucket-).{10}$/\1$secret/' | kubectl --namespace=narthex diff -f -"
}
# A pod that is ready says so for a moment after it was deleted; `rollout status` looks at numbers only.
rolled_out() { k rollout status --timeout=180s "$1" >/dev/null; }
# For five minutes, queries return the last samples of pods that ended together with their scraper.
all_pods_are_up() {
  until_ok "all $1 pods of the cluster are up" \
    holds "count(up{job=\"narthex\"} == 1 and timestamp(up{job=\"narthex\"}) > time() - 15) == $1"
}
groups_are_equal() {
  k8s run bash -o pipefail -c 'curl -fsS -m 10 http://narthex.narthex:9090/api/v1/status/cluster |
    jq -e "[.data.groups[].partitions] == [32, 32] and all(.data.moves[]; .last < now * 1000)"'
}
nodes_and_api_servers_are_up() {
  until_ok "every node, its containers and the API server are up" holds 'count(up{job=~"kubelet|cadvisor|apiserver"} == 1) == 7'
}

k8s forget
k8s up
say "Kubernetes runs"
tools/k8s-image.sh registry.example.com/narthex:test "$binary"
cp -r deploy/k8s deploy/mixin "$work"
sed -i -e 's|newName: .*|newName: registry.example.com/narthex|' -e 's|newTag: .*|newTag: test|' "$work/k8s/pods/kustomization.yaml"
sed -i 's|^# - ../monitors.*|- ../monitors|' "$work"/k8s/{single,cluster}/kustomization.yaml
sed -i 's|scrape_interval: .*|scrape_interval: 5s|' "$work/k8s/base/prometheus.yml" # a scraper that leaves waits for an interval
k8s kubectl apply -f tools/k8s-definitions.yaml >/dev/null
k8s kubectl wait --for=condition=Established customresourcedefinitions --all >/dev/null
k8s kubectl apply -f tools/k8s-objects.yaml >/dev/null
tools/chart.sh "$work/chart"
k8s run tools/test-chart.sh
say "image, chart and monitoring objects"

k apply -k "$work/k8s/single" >/dev/null
rolled_out statefulset/narthex
say "one pod runs"
until_ok "the chart is equal" chart_is_equal --set=image=registry.example.com/narthex:test,monitors=true
nodes_and_api_servers_are_up
until_ok "pods with metrics are up" holds 'count(up{job="pods"} == 1) == 2 and on() up{job="narthex"} == 1'
until_ok "the job of a ServiceMonitor is up" holds 'up{job="shop", endpoint="http"} == 1'
until_ok "the rule of a PrometheusRule is evaluated" holds 'shop:up:sum == 1'
until_ok "the page names the object that makes no job" shows notifications 'ServiceMonitor default/wrong makes no job'
until_ok "an event says so, and which right is missing" sh -c "tools/k8s.sh kubectl describe servicemonitor wrong | grep 'makes no job.*secrets'"
k8s kubectl delete -k "$work/k8s/single" >/dev/null
say "removed"

# A bucket for the cluster.
eval "$(tools/peers.sh --require moto)"
k8s run "$NARTHEX_PEER_MOTO_SERVER" -H 10.90.0.1 -p 9000 >"$work/s3.log" 2>&1 &
background+=($!)
until_ok "a bucket" k8s run curl -fsS -X PUT http://10.90.0.1:9000/narthex
cat >"$work/k8s/cluster/bucket.yml" <<'END'
type: S3
config: {bucket: narthex, endpoint: "10.90.0.1:9000", insecure: true, region: us-east-1, access_key: a, secret_key: b}
END

k apply -k "$work/k8s/cluster" >/dev/null
deploy/certificate.sh "$work/tls" 2>/dev/null
k create secret generic node-tls --from-file="$work/tls" >/dev/null
workloads=$(k get statefulsets,deployments -o name)
for workload in $workloads; do rolled_out "$workload"; done
say "a cluster runs"
until_ok "the chart is equal" chart_is_equal --set=image=registry.example.com/narthex:test,monitors=true,cluster=true,tls.secret=node-tls --set-file=bucket="$work/k8s/cluster/bucket.yml"
nodes_and_api_servers_are_up
all_pods_are_up 15
until_ok "ingesters know their zones" test "$(k8s run curl -fsS http://narthex.narthex:9090/api/v1/status/cluster | grep -o '"zone":"zone-[1-3]"' | sort -u | wc -l)" = 3

if [[ " ${K8S_BUILD:-} " == *" kube-router "* ]]; then
  ingester=$(k get pod ingester-0 -o 'jsonpath={.status.podIP}')
  from_shop() { k8s kubectl exec port -- nc -w 2 "$ingester" "$1" -e true; }
  until_ok "other pods reach HTTP" from_shop 9090
  until_ok "nodes reach gRPC" k exec ruler-0 -- nc -w 2 "$ingester" 9095 -e true
  if from_shop 9095 2>/dev/null; then say "other pods reach gRPC, too"; exit 1; fi
  say "other pods do not"
fi

k8s run "$ledger" write --url http://narthex.narthex:9090 --url http://distributor.narthex:9090 --folder "$work/ledger" \
  --for-s 3600 --retry-for-s 300 --timeout-ms 15000 >"$work/load.log" 2>&1 &
load=$!
background+=($load)
for role in ruler ingester querier distributor scraper store compactor; do
  pod=$(k get pods -l "app.kubernetes.io/component=$role" -o name | sed -n 1p)
  k delete --wait=false "$pod" >/dev/null
  k wait --for=delete "$pod" --timeout=120s >/dev/null
  rolled_out "$(grep "/$role$" <<<"$workloads")"
  say "deleted $pod, and another is ready"
done

k8s stop node-2
say "node-2 has lost power"
until_ok "the cluster misses its ingester" holds 'max(narthex_cluster_shortcomings) > 0'
k8s start node-2
until_ok "the cluster is complete" holds 'max(narthex_cluster_shortcomings) == 0'

k delete --wait=false persistentvolumeclaim data-ingester-1 >/dev/null
k delete pod ingester-1 >/dev/null
say "ingester-1 has lost its volume"
until_ok "it has copied the samples of the others" k wait pod/ingester-1 --for=condition=Ready --timeout=1s

k patch statefulset ruler --type=json --patch='[{"op": "add", "path": "/spec/template/spec/containers/0/args/-",
  "value": "--cluster.move-after=30s"}]' >/dev/null # so that the test does not wait for the usual two minutes
# shellcheck disable=SC2086
k rollout restart $workloads >/dev/null
for workload in $workloads; do rolled_out "$workload"; done
say "everything was restarted"

k scale statefulset/ingester --replicas=6 >/dev/null
rolled_out statefulset/ingester
until_ok "three more ingesters have taken half of the partitions" groups_are_equal

sleep 3
touch "$work/ledger/stop"
wait "$load"
tail -n 1 "$work/load.log"
k8s run "$ledger" reconcile --url http://narthex.narthex:9090 --folder "$work/ledger" | tee "$work/verdict"
# Its exit status says that nothing was lost without a warning. Here nothing may be missing at all.
grep -q '"warned":0[,}]' "$work/verdict" && grep -q '"acked":[1-9]' "$work/verdict" || { say "samples are missing, or there were none"; exit 1; }
all_pods_are_up 18
say "holds"
