#!/usr/bin/env bash
# `make test-compose`: brings a copy of deploy/compose up by Debian's docker-compose, writes to it, kills one container of each
# role in turn, scales out, in and out, closes a range, and goes down and up. The ledger checks that nothing acknowledged was
# lost. Needs root and micromamba; starts dockerd where none runs.
#
#   tools/deploy-tests/test-compose.sh PATH-TO-NARTHEX PATH-TO-CHAOS-LEDGER
set -euo pipefail
cd "$(dirname "$0")/../.."
binary=$1 ledger=$(realpath "$2")
work=$(mktemp -d)
folder=$work/checkout/deploy/compose
export NARTHEX_IMAGE=narthex-test NARTHEX_SAMPLE_IMAGE=narthex-test-sample
compose() { (cd "$folder" && docker-compose -p narthex-test "$@"); }
three() { (cd "$folder/three" && docker-compose -p narthex-three "$@"); }
single() { docker-compose -p narthex-single -f deploy/compose/single/docker-compose.yml "$@"; }
say() { printf '[%4d s] %s\n' "$SECONDS" "$*"; }

packages=()
command -v dockerd >/dev/null || packages+=(docker.io)
command -v docker-compose >/dev/null || packages+=(docker-compose)
if [ ${#packages[@]} -gt 0 ]; then
  say "installing ${packages[*]}"
  # Nothing is to be started but by us.
  policy=/usr/sbin/policy-rc.d ours=""
  [ -e $policy ] || { printf '#!/bin/sh\nexit 101\n' >$policy && chmod +x $policy && ours=yes; }
  DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${packages[@]}" >/dev/null
  [ -z "$ours" ] || rm -f $policy
fi
daemon="" load="" host=""
if ! docker info >/dev/null 2>&1; then
  dockerd >"$work/dockerd.log" 2>&1 &
  daemon=$!
  for _ in $(seq 60); do docker info >/dev/null 2>&1 && break; sleep 1; done
  docker info >/dev/null || { tail -n 20 "$work/dockerd.log"; exit 1; }
fi
finish() {
  status=$?
  # Else it goes on into the next run's cluster, whose ledger knows nothing of it.
  [ -z "$load" ] || kill "$load" 2>/dev/null || true
  [ -z "$host" ] || kill "$host" 2>/dev/null || true
  three down -v -t 20 >/dev/null 2>&1 || true
  single down -v -t 20 >/dev/null 2>&1 || true
  [ $status = 0 ] || compose logs --tail=30 2>&1 | tail -n 300 || true
  compose down -v -t 20 >/dev/null 2>&1 || true
  docker image rm $NARTHEX_IMAGE $NARTHEX_SAMPLE_IMAGE >/dev/null 2>&1 || true
  [ -z "$daemon" ] || { kill "$daemon"; wait "$daemon" || true; }
  rm -rf "$work"
  exit $status
}
trap finish EXIT

# Waits up to two minutes for a command to succeed.
until_ok() {
  local what=$1; shift
  for _ in $(seq 120); do "$@" >/dev/null 2>&1 && { say "$what"; return; }; sleep 1; done
  say "$what: not within two minutes"; "$@"; return 1
}
ask() { curl -fsS -G "localhost:9090/api/v1/query" --data-urlencode "query=$1"; }
holds() { ask "$1" | grep -q '"value":\['; }
# Queries still return the last samples of a container that ended together with its scraper.
scraped() { echo "count(up{job='narthex'} == 1 and timestamp(up{job='narthex'}) > time() - 30) == $1"; }
is_complete() { ask 'count(last_over_time(up[9h]))' >"$work/answer" && ! grep '"warnings"' "$work/answer"; }
is_healthy() { [ "$(docker inspect -f '{{.State.Health.Status}}' "$(compose ps -q "$1")")" = healthy ]; }
is_notified() { curl -fsS localhost:9093/api/v2/alerts | grep -q "\"alertname\":\"$1\""; }
# has_no_problem [PATTERN]: none but those that match.
has_no_problem() { curl -fsS localhost:9090/-/ready >"$work/ready" && ! grep -E '^(critical|warning|info):' "$work/ready" | grep -v "${1:-^$}"; }
# The number of queriers that answer behind the one address.
are_answering() {
  [ "$(for _ in $(seq 20); do curl -fsS localhost:9090/api/v1/status/cluster | grep -o '"self":{[^}]*'; done | sort -u | wc -l)" = "$1" ]
}
up() { compose up -d "$@" >"$work/up.log" 2>&1 || { tail -n 30 "$work/up.log"; return 1; }; }
reload() { compose kill -s HUP {ruler,ingester}-{1,2,3} {distributor,querier,scraper}-{1,2} >/dev/null 2>&1; }
# The ledger's exit status says that nothing was lost without a warning. Here nothing may be missing at all.
reconcile() {
  "$ledger" reconcile --url localhost:9090 --folder "$work/$1" | tee "$work/verdict" &&
    grep -q '"warned":0[,}]' "$work/verdict" && grep -q '"acked":[1-9]' "$work/verdict"
}

say "images"
tools/deploy-tests/compose-images.sh "$binary" >/dev/null
mkdir "$work/checkout"
cp -r deploy .dockerignore "$work/checkout"
cat >"$folder/docker-compose.override.yml" <<'END'
services:
  certificate:
    build: &build
      args: {BASE: narthex-base, RUST: narthex-base, PYTHON: narthex-base, BINARY: narthex-binary}
  sample: {build: *build}
  s3: {image: narthex-test-s3}
  haproxy: {image: narthex-test-haproxy}
  alertmanager: {image: narthex-test-alertmanager}
END
compose --profile grafana config -q

say "a cluster"
# A long window lets the test write into a range that is over.
printf 'storage:\n  tsdb:\n    out_of_order_time_window: 12h\n' >>"$folder/prometheus.yml"
up
until_ok "port 9090 is ready" curl -fsS localhost:9090/-/ready
until_ok "port 9091 is ready" curl -fsS localhost:9091/-/ready
until_ok "node_exporter is scraped" holds 'up{job="node"} == 1'
until_ok "the sample application is scraped" holds 'up{job="sample"} == 1'
until_ok "the shop sends by OTLP" holds 'shop_orders_total{job="shop"} > 0'
until_ok "all nodes are scraped" holds 'count(up{job="narthex"} == 1) == 14'
until_ok "the cluster has no problem" has_no_problem

say "samples of eight hours ago"
"$ledger" write --url localhost:9090 --folder "$work/history" --run history --age-s 28800 --requests 50 | tail -n 1
cp deploy/compose/prometheus.yml "$folder"
reload
until_ok "their range is closed, and the store has its block" holds 'narthex_store_blocks > 0'

say "load through the front doors"
compose stop sample >/dev/null 2>&1
"$ledger" write --url localhost:9090 --url localhost:9091 --folder "$work/ledger" --for-s 3600 --retry-for-s 300 --timeout-ms 15000 >"$work/load.log" 2>&1 &
load=$!
sleep 5
for container in ingester-1 ruler-1 distributor-1 store-1 compactor-1 querier-2 scraper-1 ingester-2 ruler-2 s3; do
  say "kill $container"
  docker kill "$(compose ps -q $container)" >/dev/null
  sleep 8
  for port in 9090 9091; do curl -fsS "localhost:$port/api/v1/query?query=1" >/dev/null; done
  up "$container"
  until_ok "$container is back" is_healthy $container
done
for copies in 3 1 2; do
  up --scale querier-1=$copies --scale distributor-1=$copies --scale scraper-1=$copies {querier,distributor,scraper}-1
  nodes=$((11 + 3 * copies))
  until_ok "$nodes nodes have joined, and are scraped" holds "$(scraped $nodes) and min(narthex_cluster_nodes_up) == $nodes"
  until_ok "all queriers get requests" are_answering $((copies + 1))
  until_ok "the cluster has no problem" has_no_problem
done
sleep 5
touch "$work/ledger/stop"
wait "$load"
load=""
tail -n 1 "$work/load.log"
reconcile ledger
until_ok "the Alertmanager knows that the sample application is down" is_notified TargetDown

up canary
until_ok "the canary finds its samples" holds 'narthex_canary_found_samples > 0'
compose stop canary >/dev/null 2>&1
compose logs canary | grep PASSED
compose rm -f canary >/dev/null 2>&1

say "down and up"
compose down >/dev/null 2>&1
up
until_ok "answers have no warning" is_complete
reconcile ledger
reconcile history
# Ingesters keep a closed range for half an hour, so the answer alone does not show that the bucket has it.
compose exec -T store-1 curl -fsS localhost:9090/metrics | grep '^narthex_store_range_reads_total [1-9]'
until_ok "the cluster misses only the containers that were removed" has_no_problem '^info: NarthexNodeDown'
compose down -v >/dev/null 2>&1

say "three equal nodes"
printf 'services:\n  s3: {image: narthex-test-s3}\n' >"$folder/three/docker-compose.override.yml"
three up -d >"$work/up.log" 2>&1 || { tail -n 30 "$work/up.log"; exit 1; }
until_ok "all three are scraped" holds 'count(up{job="narthex"} == 1) == 3'
until_ok "they have no problem" has_no_problem
three exec -T a sh -c 'grep -q "^Uid:.65534" /proc/1/status && grep -q "^CapEff:.*0$" /proc/1/status'
three down -v >/dev/null 2>&1

say "one container, in the place of prom/prometheus"
python3 - >/dev/null 2>&1 <<'END' &
from http.server import BaseHTTPRequestHandler, HTTPServer
class Page(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.send_header("Content-Type", "text/plain; version=0.0.4")
        self.end_headers()
        self.wfile.write(b"on_host 1\n")
HTTPServer(("0.0.0.0", 8000), Page).serve_forever()
END
host=$!
sleep 1
kill -0 $host || { say "port 8000 is in use, which deploy/compose/single scrapes"; exit 1; }
single up -d >/dev/null 2>&1
until_ok "it is ready" curl -fsS localhost:9090/-/ready
until_ok "node_exporter is scraped" holds 'up{job="node"} == 1'
until_ok "the sample application is scraped" holds 'up{job="sample"} == 1'
until_ok "an application on the host is scraped" holds 'on_host == 1'
single exec -T prometheus sh -c '[ "$(stat -c %u /prometheus/log)" = 65534 ] && promtool check config /etc/prometheus/prometheus.yml'
single down -v >/dev/null 2>&1
kill $host

say "holds"
