#!/usr/bin/env bash
# Runs the seeded tests with many seeds, and prints the command that repeats each failure. It reads from the report of
# the last `make just-test` which tests have printed a seed.
#
#   tools/tests/test-seeds.sh FIRST COUNT [FILTER]      a filter of nextest, such as 'not package(e2e)'
set -uo pipefail
cd "$(dirname "$0")/../.." || exit
export PATH=$PATH:${XDG_CACHE_HOME:-$HOME/.cache}/narthex-tools/bin
first=$1 count=$2 filter=${3:-all()}
report=target/nextest/default/junit.xml
command -v cargo-nextest >/dev/null || { echo "cargo-nextest is missing; get it with: cargo install --locked cargo-nextest"; exit 2; }
[ -r $report ] || { echo "$report is missing; run make just-test first"; exit 2; }

printing() { awk -F '"' '/<testcase / { name = $2 } /NARTHEX_SEED=/ { print name }' $report; }
properties() {
  git grep -l 'proptest! {' -- '*.rs' | xargs awk '
    /proptest! \{/ { match($0, /^ */); end = substr($0, 1, RLENGTH) "}" }
    $0 == end { end = "" }
    end && $1 == "fn" { sub(/\(.*/, "", $2); print $2 }'
}
seeded=$({ printing; properties; } | sort -u | paste -s -d '|' -)

log=$(mktemp)
trap 'rm "$log"' EXIT
failed=0
for seed in $(seq "$first" $((first + count - 1))); do
  NARTHEX_SEED=$seed PROPTEST_RNG_SEED=$seed cargo nextest run --cargo-quiet --workspace --profile seeds --color never \
    --test-threads $((3 * $(getconf _NPROCESSORS_ONLN))) -E "test(/(^|::)($seeded)\$/) & ($filter)" >"$log" 2>&1 && continue
  failed=$((failed + 1))
  awk -v seed="$seed" '$1 ~ /^(FAIL|TIMEOUT|SIG[A-Z]+)$/ {
    sub(/::.*/, "", $(NF - 1)); print "NARTHEX_SEED=" seed " tools/test.sh -p " $(NF - 1) " " $NF }' "$log" | sort -u | grep . ||
    { cat "$log"; exit 2; }
done
echo "$failed of $count seeds failed"
[ $failed = 0 ]
