#!/usr/bin/env bash
# Runs the commands of the README as a new user would, and prints their times. `make test-debian13` runs it in a fresh Debian.
#
#   tools/tests/test-readme.sh [--run-only]
set -euo pipefail
cd "$(dirname "$0")/../.."
get() { (exec 3<>/dev/tcp/127.0.0.1/9090 && printf 'GET %s HTTP/1.0\r\n\r\n' "$1" >&3 && cat <&3) 2>/dev/null; }
if (: </dev/tcp/127.0.0.1/9090) 2>/dev/null; then echo "port 9090 is in use" >&2 && exit 1; fi

set -m # `make run` gets a process group of its own
make run &
run=$!
set +m
trap 'kill -- -$run 2>/dev/null || true' EXIT
until [[ $(get '/api/v1/query?query=up' || true) == *'"job":"narthex"'* ]]; do
  kill -0 $run 2>/dev/null || { echo "make run has ended before Narthex scraped itself" >&2; exit 1; }
  sleep 2
done
echo "== make run: Narthex has scraped itself after $SECONDS s"
kill -- -$run
wait $run || true
make demo CHAOS=10s

[ "${1:-}" != --run-only ] || exit 0
SECONDS=0
make test
echo "== make test took $SECONDS s"
