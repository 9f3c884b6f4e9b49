#!/usr/bin/env bash
# `make test-compose`: brings the cluster of deploy/compose up by Debian's docker-compose, writes to it, kills one container of
# each role in turn, and checks with the ledger that nothing acknowledged was lost. Needs root; starts dockerd where none runs.
#
#   tools/test-compose.sh PATH-TO-NARTHEX PATH-TO-CHAOS-LEDGER
set -euo pipefail
cd "$(dirname "$0")/.."
binary=$1 ledger=$(realpath "$2")
work=$(mktemp -d)
compose() { docker-compose -p narthex-test -f deploy/compose/docker-compose.yml "$@"; }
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
  single down -v -t 20 >/dev/null 2>&1 || true
  [ $status = 0 ] || compose logs --tail=30 2>&1 | tail -n 300 || true
  compose down -v -t 20 >/dev/null 2>&1 || true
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

say "images"
tools/compose-images.sh "$binary" >/dev/null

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

say "a cluster"
compose up -d >/dev/null 2>&1
until_ok "the first querier is ready" curl -fsS localhost:9090/-/ready
until_ok "the second querier is ready" curl -fsS localhost:9091/-/ready
until_ok "node_exporter is scraped" holds 'up{job="node"} == 1'
until_ok "the sample application is scraped" holds 'up{job="sample"} == 1'
until_ok "the shop sends by OTLP" holds 'shop_orders_total{job="shop"} > 0'
until_ok "all nodes are scraped" holds 'count(up{job="narthex"} == 1) == 14'

say "load through the front doors"
"$ledger" write --url localhost:9090 --url localhost:9091 --folder "$work/ledger" --for-s 3600 --retry-for-s 300 --timeout-ms 15000 >"$work/load.log" 2>&1 &
load=$!
sleep 5
for container in ingester-1 ruler-1 distributor-1 store-1 compactor-1 querier-2 scraper-1 ingester-2 ruler-2; do
  say "kill $container"
  docker kill "$(compose ps -q $container)" >/dev/null
  sleep 8
  compose up -d "$container" >/dev/null 2>&1
  until_ok "$container is back" sh -c "docker inspect -f '{{.State.Health.Status}}' \$(docker-compose -p narthex-test -f deploy/compose/docker-compose.yml ps -q $container) | grep -qx healthy"
done
say "restart s3"
docker restart "$(compose ps -q s3)" >/dev/null
until_ok "the bucket is there again" docker exec "$(compose ps -q s3)" curl -fsS -o /dev/null "http://localhost:9000/narthex?list-type=2"
sleep 5
touch "$work/ledger/stop"
wait "$load"
load=""
tail -n 1 "$work/load.log"
"$ledger" reconcile --url localhost:9090 --folder "$work/ledger" | tee "$work/verdict"
# Its exit status says that nothing was lost without a warning. Here nothing may be missing at all.
grep -q '"warned":0[,}]' "$work/verdict" && grep -q '"acked":[1-9]' "$work/verdict" || { say "samples are missing, or there were none"; exit 1; }
until_ok "all nodes are scraped again" holds 'count(up{job="narthex"} == 1) == 14'
say "holds"
