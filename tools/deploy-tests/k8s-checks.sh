# shellcheck shell=bash
# What the tests on the Kubernetes of tools/k8s.sh share. They source it in the checkout, and set `ledger` to chaos-ledger.
work=$(mktemp -d)
k8s() { tools/k8s.sh "$@"; }
k() { k8s kubectl --namespace=narthex "$@"; }
say() { printf '[%4d s] %s\n' "$SECONDS" "$*"; }
background=()

finish() {
  status=$?
  if [ $status != 0 ]; then
    { k get pods --all-namespaces -o wide; k get events --field-selector=type=Warning --sort-by=.lastTimestamp | tail -n 30; } 2>&1 || true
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

# until_ok WHAT COMMAND...: waits up to five minutes for a command to succeed.
until_ok() {
  local what=$1 end=$((SECONDS + 300)); shift
  until "$@" >"$work/last" 2>&1; do
    ((SECONDS < end)) || { say "$what: not within five minutes"; tail -n 20 "$work/last"; return 1; }
    sleep 2
  done
  say "$what"
}
ask() { k8s run curl -fsS -m 10 -G http://narthex.narthex:9090/api/v1/query --data-urlencode "query=$1"; }
holds() { ask "$1" | tee /dev/stderr | grep -q '"value":\['; }
shows() { k8s run curl -fsS -m 10 "http://narthex.narthex:9090/api/v1/$1" | tee /dev/stderr | grep -q -- "$2"; }

# start_bucket FILE: starts an S3 server, and writes its bucket.yml.
start_bucket() {
  eval "$(tools/peers.sh --require moto)"
  k8s run "$NARTHEX_PEER_MOTO_SERVER" -H 10.90.0.1 -p 9000 >"$work/s3.log" 2>&1 &
  background+=($!)
  until_ok "a bucket" k8s run curl -fsS -X PUT http://10.90.0.1:9000/narthex
  cat >"$1" <<'END'
type: S3
config: {bucket: narthex, endpoint: "10.90.0.1:9000", insecure: true, region: us-east-1, access_key: a, secret_key: b}
END
}

# start_ledger FLAG...: writes samples until check_ledger.
start_ledger() {
  k8s run "$ledger" write --url http://narthex.narthex:9090 --folder "$work/ledger" \
    --for-s 3600 --retry-for-s 300 --timeout-ms 15000 "$@" >"$work/load.log" 2>&1 &
  load=$!
  background+=($load)
}
check_ledger() {
  touch "$work/ledger/stop"
  wait "$load"
  tail -n 1 "$work/load.log"
  k8s run "$ledger" reconcile --url http://narthex.narthex:9090 --folder "$work/ledger" | tee "$work/verdict"
  # Its exit status says that nothing was lost without a warning. Here nothing may be missing at all.
  grep -q '"warned":0[,}]' "$work/verdict" && grep -q '"acked":[1-9]' "$work/verdict" || { say "samples are missing, or there were none"; exit 1; }
}
