#!/usr/bin/env bash
# Tests the Helm chart on the Kubernetes of tools/k8s.sh, while the canary checks that no acknowledged sample is lost.
# Needs root and micromamba. With K8S_BUILD=kube-router, network policies are enforced.
#
#   tools/deploy-tests/test-k8s-chart.sh NARTHEX RELEASE [SCENARIO...]
#
# RELEASE is the folder of a released version, named by its commit. By default, all scenarios run:
#
#   trial       values-trial.yaml on one node: the commands of the notes, `helm test`, and no alerts
#   upgrade     from the released chart: refused upgrades, scaling out and in, a rollback, and a refused reinstall
#   rollouts    from the released chart: the steps that refusals print, and a slow rollout. No write may fail
#   one_zone    failureDomain=node: the CI job of the chaos guide, and a replaced node
set -euo pipefail
binary=$(realpath "$1") release=$(realpath -m "$2")
scenarios=${*:3}
cd "$(dirname "$0")/../.."
. tools/deploy-tests/k8s-checks.sh

export HELM_MAX_HISTORY=0
helm() { k8s run helm --namespace=narthex "$@"; }
helm_install() { helm install narthex "$@" --wait >"$work/notes"; }
chart=deploy/helm
helm_upgrade() { helm upgrade narthex "$chart" --reset-then-reuse-values "$@" >"$work/notes"; }
admin() { k exec ruler-0 -- narthex admin "$@"; }
is_healthy() { admin check-restart --wait=3s; }
has_complete() { [ "$(admin status | tee /dev/stderr | grep -cE ' up +complete')" = "$1" ]; }
node_of() { k get pod "$1" -o 'jsonpath={.spec.nodeName}'; }
# refused TEXT COMMAND...: the command fails, and prints the text.
refused() {
  if "${@:2}" 2>"$work/refusal" || ! grep -q -- "$1" "$work/refusal"; then
    cat "$work/refusal"
    say "expected a refusal with: $1"
    return 1
  fi
  sed -i 's/\\n/\n/g' "$work/refusal" # Helm 4 prints the hook's logs as one line
  say "refused: $(grep -m 1 -- "$1" "$work/refusal")"
}
advised_value() { grep -oP -- '--set \K[\w.=-]+' "$work/refusal" | tail -n 1; }
run_advised_command() { k8s run sh -ec "$(grep -oP '`\Kkubectl[^`]+' "$work/refusal")"; }

# The canary runs outside the release, because an upgrade would restart it, and it would forget its samples.
start_canary() {
  until_ok "the cluster accepts writes" k8s run curl -fsS -m 5 --data-binary $'probe 1\n' \
    http://narthex.narthex:9090/api/v1/import/prometheus/metrics/job/test
  k8s run sh -c 'echo $$ >"$0"; exec "$@"' "$work/canary.pid" \
    "$binary" tool canary --url=http://narthex.narthex:9090 --grace=0s --timeout=3s >"$work/canary.log" 2>&1 &
  canary=$!
}
check_canary() {
  k8s run sh -c 'kill "$0"' "$(<"$work/canary.pid")"
  wait "$canary"
  tail -n 3 "$work/canary.log"
}

# start_kubernetes NODES
start_kubernetes() {
  k8s forget
  K8S_NODES=$1 k8s up
  tools/k8s-image.sh narthex:test "$binary"
  k create namespace narthex >/dev/null
  k label namespace narthex pod-security.kubernetes.io/enforce=restricted >/dev/null
  say "$scenario: Kubernetes runs"
}

# A stand-in for Garage's image, from conda-forge's build. Like the original, it has /garage and no shell.
load_garage() {
  local root=$work/garage
  eval "$(tools/peers.sh --require garage)"
  install -D "$NARTHEX_PEER_GARAGE" "$root/garage"
  tools/copy-libraries.sh "$root/garage" "$root"
  k8s image "$(grep -o 'dxflrs/garage:.*' deploy/helm/values.yaml)" "$root" /garage
}

cat >"$work/small.yaml" <<'END'
cluster: true
replicas: {querier: 2, distributor: 0, scraper: 0, store: 1}
END

trial() {
  start_kubernetes 1
  load_garage
  k label nodes --all topology.kubernetes.io/zone- >/dev/null
  helm_install deploy/helm --values=deploy/helm/values-trial.yaml --set=image=narthex:test
  until_ok "two groups are complete" has_complete 6
  start_canary
  sed -n '/port-forward/d; s/localhost/narthex.narthex/; s/curl/curl -fsS/; s/^    //p' "$work/notes" >"$work/notes.sh"
  k8s run sh -e "$work/notes.sh" >"$work/notes.log"
  grep -q '"trial_metric".*"42"' "$work/notes.log"
  grep -q PASSED "$work/notes.log"
  say "the commands of the notes work, including helm test"
  until_ok "all pods are scraped" holds 'count(up{job="narthex"} == 1) == 18 and on() narthex_canary_found_samples > 0'
  until_ok "no alert is pending or firing" shows alerts '"alerts":\[\]'
  until_ok "there is no problem" shows status/problems '"data":\[\]'
  until_ok "no alert has fired" holds 'absent_over_time(ALERTS{alertstate="firing"}[1h])'

  helm_upgrade --set=blockUpload=true --wait
  printf 'imported 1 %d\n# EOF\n' $(($(date +%s) - 86400)) >"$work/block.om"
  k delete pod garage-0 >/dev/null
  until_ok "Garage has restarted" k wait pod/garage-0 --for=condition=Ready
  k8s run "$binary" tool import --url=http://narthex.narthex:9090 --compactor-url=http://compactor.narthex:9090 --from="$work/block.om" >/dev/null
  until_ok "a block is read from Garage" holds 'last_over_time(imported[2d])'
  check_canary
}

# install_release FLAG...
install_release() {
  xz -dc "$release/narthex.xz" >"$work/released"
  chmod +x "$work/released"
  tools/k8s-image.sh narthex:released "$work/released"
  git archive "$(basename "$release")" deploy/helm | tar -x -C "$work"
  start_bucket "$work/bucket.yml"
  helm_install "$work/deploy/helm" --values="$work/small.yaml" --set-file=bucket="$work/bucket.yml" --set=image=narthex:released "$@"
}

upgrade() {
  start_kubernetes 3
  # With one partition, a second group gets no samples, so its drain does not take hours. test-k8s.sh moves partitions.
  install_release --set='extraArgs.ruler={--cluster.partitions=1}'
  start_canary

  degrade
  refused 'ingester-0 is down' helm_upgrade --set=image=narthex:test
  refused upgrade-check helm_upgrade --set=image=narthex:mistyped,imagePullPolicy=Never,upgradeCheck.deadlineSeconds=3
  [ "$(k get statefulset ingester -o 'jsonpath={.metadata.generation}')" = 1 ]
  repair
  helm_upgrade --set=image=narthex:test,serviceAccount.name=renamed --wait
  until_ok "the released cluster is upgraded" is_healthy

  degrade
  helm_upgrade --set-json='rules={"new.rules.yml": "groups: []"}'
  helm rollback narthex >/dev/null
  say "a new rule and a rollback pass while a group is degraded"
  refused 'ingester-0 is down' helm_upgrade --set=resources.ruler.limits.memory=2Gi
  helm_upgrade --set="resources.ruler.limits.memory=2Gi,$(advised_value)"
  refused 'upgrade is rejected' helm_upgrade --set=resources.ruler.limits.memory=3Gi
  repair
  k rollout status statefulset/ruler --timeout=180s >/dev/null

  helm_upgrade --set=replicas.ingester=6
  until_ok "scaled out" has_complete 6
  refused 'may hold samples' helm_upgrade --set=replicas.ingester=3
  local confirmation
  confirmation=$(advised_value)
  refused 'ingester-5 is in group 1' helm_upgrade --set="replicas.ingester=3,$confirmation"
  drain 1
  helm_upgrade --set="replicas.ingester=3,$confirmation"
  k8s run sh -ec "$(grep 'delete pvc' "$work/notes")" >/dev/null
  say "scaled in"

  k scale statefulset/ingester --replicas=4 >/dev/null
  refused 'kubectl has scaled' helm_upgrade --set=replicas.ingester=6
  run_advised_command
  helm_upgrade --set=replicas.ingester=6
  until_ok "scaled out again" has_complete 6
  refused 'may hold samples' helm_upgrade --set=replicas.ingester=3
  refused 'existing cluster' helm_upgrade --set=failureDomain=node

  drain 2
  helm rollback narthex 1 --wait >/dev/null
  [ "$(k get pod ingester-0 -o 'jsonpath={.spec.containers[0].image}')" = narthex:released ]
  say "rolled back to the released chart"
  check_canary

  helm uninstall narthex >/dev/null
  refused 'delete pvc data-ingester-3 data-ingester-4 data-ingester-5' helm_install deploy/helm --values="$work/small.yaml" --dry-run=server
  run_advised_command
  helm_install deploy/helm --values="$work/small.yaml" --dry-run=server
}

drain() { k exec ruler-0 -- timeout 300 narthex admin drain --group="$1"; }
# Keeps ingester-0 pending, because its volume is on a cordoned node.
degrade() {
  cordoned=$(node_of ingester-0)
  k cordon "$cordoned" >/dev/null
  k delete pod ingester-0 >/dev/null
}
repair() {
  k uncordon "$cordoned" >/dev/null
  until_ok "the group is repaired" k wait pod/ingester-{0,1,2} --for=condition=Ready --timeout=10s
}

rollouts() {
  # As in Kubernetes 1.37, the API server adds maxUnavailable to rollingUpdate, which a change to OnDelete has to remove.
  K8S_APISERVER_FLAGS=--feature-gates=MaxUnavailableStatefulSet=true start_kubernetes 1
  install_release --set=failureDomain=pod
  start_canary
  start_writes

  helm_upgrade --set=image=narthex:test
  await_rollout

  # Kubernetes 1.37 would delete each pod that is outdated, not terminating and not ready.
  local outdated
  outdated=$(k get statefulsets -o 'jsonpath={range .items[*]}{.status.updateRevision}{"\n"}{end}')
  k get pods --watch >"$work/pods" \
    -o 'jsonpath={.metadata.labels.controller-revision-hash}{.metadata.deletionTimestamp} {.status.conditions[?(@.type=="Ready")].status}{"\n"}' &
  background+=($!)
  helm_upgrade --set=resources.ingester.limits.memory=5Gi,resources.ruler.limits.memory=2Gi
  k cordon node-1 >/dev/null
  until_ok "the first new ingester cannot start" k wait pod/ingester-2 --for=jsonpath='{.status.phase}=Pending' --timeout=10s
  sleep 25 # longer than three failed probes
  k uncordon node-1 >/dev/null
  await_rollout
  for revision in $outdated; do
    grep -qx "$revision True" "$work/pods"
    if grep -x "$revision False" "$work/pods"; then say "an outdated pod was not ready"; return 1; fi
  done
  say "outdated ingesters and rulers stayed ready"

  # Kubernetes would begin with ingester-2. The wrong image stands for too little memory.
  k set image pod/ingester-0 narthex=busybox:1 >/dev/null
  until_ok "ingester-0 crashes" k wait pod/ingester-0 --for=jsonpath='{.status.containerStatuses[0].lastState.terminated.exitCode}=127' --timeout=10s
  until_ok "its node can be drained" can_evict ingester-0
  refused 'disruption budget' can_evict ingester-1
  refused 'ingester-0 is down' helm_upgrade --set=resources.ingester.limits.memory=6Gi
  sed -i 's/ pod POD/ pod ingester-0/' "$work/refusal"
  follow_steps --set=resources.ingester.limits.memory=6Gi
  [ "$(k get pod ingester-{0,1,2} -o 'jsonpath={..spec.containers[0].resources.limits.memory}')" = '6Gi 6Gi 6Gi' ]
  say "the steps have repaired ingester-0"
  check_writes
  check_canary
}

# follow_steps FLAG...: follows the numbered steps of the refusal, for the upgrade with these flags.
follow_steps() {
  local step steps
  mapfile -t steps < <(grep -oP -- '--set updateStrategy=\w+|^ {7}\K\S.*' "$work/refusal")
  for step in "${steps[@]}"; do
    case $step in
    --set*) helm_upgrade "$@" "${step/ /=}" ;;
    *) k8s run sh -ec "$step" >/dev/null ;;
    esac
  done
  await_rollout
}
await_rollout() { k rollout status statefulset/ruler statefulset/ingester --timeout=300s >/dev/null; }
can_evict() {
  k create --raw "/api/v1/namespaces/narthex/pods/$1/eviction?dryRun=All" -f - \
    <<<"{\"apiVersion\": \"policy/v1\", \"kind\": \"Eviction\", \"metadata\": {\"name\": \"$1\"}}"
}
# The canary tolerates failed writes. These have no retry.
start_writes() {
  k8s run sh -c 'until [ -e "$0" ]; do echo "probe 1" | curl -fsS -m 10 --data-binary @- "$1" || exit; sleep 0.3; done' \
    "$work/stop" http://narthex.narthex:9090/api/v1/import/prometheus/metrics/job/test >"$work/writes.log" 2>&1 &
  writes=$!
}
check_writes() {
  touch "$work/stop"
  wait "$writes"
  say "no write has failed"
}

one_zone() {
  start_kubernetes 4
  k label nodes --all --overwrite topology.kubernetes.io/zone=only >/dev/null
  k cordon node-4 >/dev/null
  start_bucket "$work/bucket.yml"
  helm_install deploy/helm --values="$work/small.yaml" --set-file=bucket="$work/bucket.yml" --set=image=narthex:test,failureDomain=node
  start_canary

  mkdir -p "$work/bin"
  ln -sf "$binary" "$work/bin/narthex"
  sed -n '/^```sh$/,/^```$/{/^```/!p}' docs/operate/chaos-testing.md >"$work/chaos.sh"
  PATH=$work/bin:$PATH NARTHEX_URL=http://narthex.narthex:9090 k8s run sh "$work/chaos.sh" >"$work/chaos.log" 2>&1
  tail -n 3 "$work/chaos.log" | grep -B 2 PASSED
  say "the CI job of the chaos guide passes"

  local lost pod
  lost=$(node_of ingester-2)
  k8s stop "$lost"
  k8s kubectl delete node "$lost" >/dev/null
  for pod in $(k get pods --field-selector="spec.nodeName=$lost" -o 'jsonpath={..metadata.name}'); do
    k delete --wait=false --ignore-not-found pvc "data-$pod" >/dev/null
    k delete --force --ignore-not-found pod "$pod" >/dev/null 2>&1
  done
  until_ok "ingester-2 does not move to the node of a peer" \
    sh -c 'tools/k8s.sh kubectl -n narthex describe pod ingester-2 | grep anti-affinity'
  k uncordon node-4 >/dev/null
  until_ok "node-4 has replaced $lost" is_healthy
  [ "$(node_of ingester-2)" = node-4 ]
  admin status | grep -E 'ingester-2 +ordinal-2 +up'
  check_canary
}

for scenario in ${scenarios:-trial upgrade rollouts one_zone}; do
  "$scenario"
  k8s down
  background=()
done
say "passed"
