#!/usr/bin/env bash
# Installs the chart of the last release on a Kubernetes with three nodes (tools/k8s.sh). While the ledger writes, upgrades it
# to this chart, grows it to three pods, and restarts these one by one and all at once. Then applies the monitors and rules of
# kube-prometheus, with a real node_exporter and kube-state-metrics: no rule may fail, and no URL may be scraped twice.
# Needs root and micromamba.
#
#   tools/test-chart-upgrade.sh NARTHEX CHAOS-LEDGER RELEASE KUBE-PROMETHEUS KUBE-STATE-METRICS
#
# RELEASE is the folder of a released version, named by its commit. KUBE-PROMETHEUS is a checkout of
# github.com/prometheus-operator/kube-prometheus. `go install k8s.io/kube-state-metrics/v2@latest` builds the last program.
set -euo pipefail
binary=$(realpath "$1") ledger=$(realpath "$2") release=$(realpath "$3") manifests=$(realpath "$4/manifests") state_metrics=$(realpath "$5")
cd "$(dirname "$0")/.."
. tools/deploy-tests/k8s-checks.sh

upgrade() { k8s run helm upgrade narthex deploy/helm --namespace=narthex --wait --timeout=10m "$@"; }
# api PATH FILTER: the filter of jq gives true for the data of this route.
api() { k8s run bash -o pipefail -c 'curl -fsS -m 20 "http://narthex.narthex:9090/api/v1/$0" | jq -ce ".data | $1"' "$@"; }
# none PATH FILTER: the filter gives nothing. Otherwise it prints what it gives.
none() { api "$1" "[$2] | if . == [] then true else halt_error end"; }
is_repaired() { k8s run curl -fsS -m 10 http://narthex-0.narthex:9090/-/ready | tee /dev/stderr | grep -q '^repaired'; }
# import NAME SECONDS PROGRAM: stores a block with one sample of this age.
import() {
  printf '%s 1 %d\n# EOF\n' "$1" $(($(date +%s) - $2)) >"$work/$1.om"
  k8s run "$3" tool import --url=http://narthex.narthex:9090 --from="$work/$1.om" >/dev/null
}
three_are_ready() {
  k rollout status --timeout=600s statefulset/narthex >/dev/null
  until_ok "$1" is_repaired
}

k8s forget
k8s up
xz -dc "$release/narthex.xz" >"$work/released"
chmod +x "$work/released"
tools/k8s-image.sh narthex:released "$work/released"
tools/k8s-image.sh narthex:test "$binary"
git archive "$(basename "$release")" Cargo.toml deploy tools | tar -x -C "$work"
k8s run "$work/tools/chart.sh" "$work/chart"
start_bucket "$work/bucket.yml"

k create namespace narthex >/dev/null
k label namespace narthex pod-security.kubernetes.io/enforce=restricted >/dev/null
k8s run helm install narthex "$work/chart" --namespace=narthex --wait --set=image=narthex:released,blockUpload=true >/dev/null
until_ok "the released chart runs" holds 'vector(1)'
import history_of_one 86400 "$work/released"
start_ledger --connections 2 --pause-ms 200
until_ok "the ledger writes" holds 'count(last_over_time({run=~".+"}[1h]))'

# The defaults of the released chart become values, with its placeholder of a bucket.
upgrade --reuse-values --set=image=narthex:test
until_ok "it is upgraded, and has no bucket" api status/flags '.["objstore.config-file"] // "" | . == ""'

upgrade --reset-then-reuse-values --set-file=bucket="$work/bucket.yml" >/dev/null
until_ok "it has moved its blocks to a bucket" shows status/problems 'are in the object store'
upgrade --reset-then-reuse-values --set=replicas.all=3 >/dev/null
three_are_ready "it has grown to three pods"
import history_of_three 43200 "$binary"
until_ok "the blocks of the single pod and an import are there" holds 'last_over_time(history_of_one[2d]) + last_over_time(history_of_three[2d])'
if upgrade --reuse-values --set=replicas.all=1 2>"$work/refusal"; then exit 1; fi
grep 'no upgrade leads from three' "$work/refusal"

k delete pods --all >/dev/null
three_are_ready "all pods were deleted at once, and are back"

for kind in podmonitor probe prometheusrule scrapeconfig servicemonitor; do
  k8s kubectl create -f "$manifests/setup/0${kind}CustomResourceDefinition.yaml" >/dev/null
done
# The new flags restart the pods one by one.
upgrade --reset-then-reuse-values --values=deploy/helm/values-kube-prometheus-stack.yaml \
  --set=backup.schedule=@yearly,backup.volumeClaim=backup
three_are_ready "the pods were restarted for monitors"
check_ledger
say "the ledger holds"

eval "$(tools/peers.sh --require node-exporter)"
tools/k8s-image.sh node-exporter:test "$NARTHEX_PEER_NODE_EXPORTER"
tools/k8s-image.sh kube-state-metrics:test "$state_metrics"
k8s kubectl create namespace monitoring >/dev/null
deploy/certificate.sh "$work/tls" 2>/dev/null
echo 'tls_server_config: {cert_file: tls.crt, key_file: tls.key}' >"$work/tls/web.yml"
k8s kubectl --namespace=monitoring create secret generic tls --from-file="$work/tls" >/dev/null
files=("$manifests"/*-{serviceMonitor*,prometheusRule}.yaml "$manifests"/{nodeExporter,kubeStateMetrics}-service{,Account}.yaml
  "$manifests"/kubeStateMetrics-clusterRole*.yaml tools/deploy-tests/k8s-exporters.yaml)
k8s kubectl create "${files[@]/#/--filename=}" >/dev/null

# Not by `up`: the two targets of the API server have the same labels, and so share that series.
until_ok "the exporters, kubelets and the API server are up" api targets '
  reduce (.activeTargets[] | .labels.job + " " + .health) as $key ({}; .[$key] += 1) | debug
  | . == {"narthex up": 3, "node-exporter up": 3, "kube-state-metrics up": 2, "kubelet up": 12, "apiserver up": 2}'
until_ok "kube-state-metrics keeps its labels" holds 'count(kube_pod_info{namespace="narthex", pod=~"narthex-[012]"}) == 3'
until_ok "rules join the series of all these" holds 'count(node:node_num_cpu:sum) == 3
  and count(node_namespace_pod_container:container_memory_working_set_bytes{namespace="narthex"}) >= 3'
groups=$(cat "$manifests"/*-prometheusRule.yaml deploy/mixin/alerts.yml | grep -cE '^ *- (name|interval):')
until_ok "all $groups groups of rules are loaded" api rules ".groups | length == $groups"
# Each group is evaluated again with all the series, the slowest after three minutes.
since=$(date -u +%FT%T)
k8s kubectl apply -f - >/dev/null <<'END'
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: backup, namespace: narthex}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
END
k create job backup --from=cronjob/backup >/dev/null
until_ok "a backup is made" k wait job/backup --for=condition=Complete --timeout=10s
until_ok "most rules are evaluated" none rules ".groups[] | select(.interval <= 60 and .lastEvaluation < \"$since\") | .name"
until_ok "all rules are evaluated" none rules ".groups[] | select(.lastEvaluation < \"$since\") | .name"
none rules '.groups[].rules[] | select(.health != "ok") | {name, health, lastError}'
until_ok "no evaluation has failed" holds 'sum(prometheus_rule_evaluation_failures_total{rule_group!~".*narthex.rules.*"}) == 0'
none targets '.activeTargets | group_by(.scrapeUrl)[] | select(length > 1) | map(.scrapePool)'
none notifications '.[] | select(.text | contains("makes no"))'
say "no rule of $(api rules '[.groups[].rules[]] | length') fails, and no target of $(api targets '.activeTargets | length') is doubled"
