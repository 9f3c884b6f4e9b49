#!/usr/bin/env bash
# Runs tests, and ends with the verdict. With cargo-nextest all tests share one pool; without it, `cargo test`
# runs one test program after the other.
#
#   tools/test.sh --quick       those of `make test`: all within one process but tests/slow.txt, and tests/main-job.txt
#   tools/test.sh --rest        all others, including those of chaos/ and benches/
#   tools/test.sh --workspace
#   tools/test.sh -p head -p wal
set -uo pipefail
cd "$(dirname "$0")/.." || exit
cache=${XDG_CACHE_HOME:-$HOME/.cache}
export PATH=$PATH:$cache/narthex-tools/bin
mkdir -p "${CARGO_TARGET_DIR:-target}"
NARTHEX_SKIPPED=$(cd "${CARGO_TARGET_DIR:-target}" && pwd)/skipped-tests
export NARTHEX_SKIPPED
: >"$NARTHEX_SKIPPED"
# One commit gives one result. `make test-seeds` tries other seeds.
export NARTHEX_SEED=${NARTHEX_SEED:-20261121}
export PROPTEST_RNG_SEED=${PROPTEST_RNG_SEED:-$NARTHEX_SEED}

# nextest runs no examples of the documentation, and rustdoc takes a second for each crate that has none.
with_examples() {
  local manifest name
  grep -rlE --include='*.rs' '^\s*//[/!] ```$' crates services | cut -d / -f 1,2 | sort -u | while read -r manifest; do
    name=${manifest#*/}
    case " $* " in *" --workspace "* | *" $name "*) echo "--package=$name" ;; esac
  done
}

listed() { grep '^[^#]' "tests/$1.txt"; }
filter() { echo "test(/$(listed "$1" | paste -s -d '|' -)/)"; }

# A renamed test must not leave `make test` unnoticed.
for name in $(listed main-job); do
  grep -q "fn ${name#*::}" "tests/e2e/tests/${name%::*}.rs" || { echo "FAILED: tests/main-job.txt has the unknown test $name"; exit 1; }
done

# --quick runs no test of these packages, so it does not build them.
without_rest=(--workspace --exclude chaos --exclude benches --exclude instructions)

with_nextest() {
  local quick examples judges='binary_id(chaos::chaos) & (test(rules::) | test(an_ordinary_life) | test(failover::))'
  quick="(not (package(e2e) | package(chaos) | package(benches) | package(instructions) | $(filter slow))) | $(filter main-job)"
  case ${1:-} in
    --quick) set -- "${without_rest[@]}" -E "$quick" ;;
    --rest)
      cargo nextest run --workspace --profile judges --test-threads 3 -E "$judges" || return
      set -- --workspace -E "not ($quick) and not ($judges)" && examples=$(with_examples --workspace) ;;
    *) examples=$(with_examples "$@") ;;
  esac
  cargo nextest run --no-tests=pass --test-threads $((3 * $(getconf _NPROCESSORS_ONLN))) "$@" || return
  # shellcheck disable=SC2086  # a list of words
  [ -z "${examples:-}" ] || cargo test --quiet --doc $examples >/dev/null || { echo "examples fail: cargo test --doc" $examples; return 1; }
}

# shellcheck disable=SC2046  # lists of words
with_cargo() {
  local within=("${without_rest[@]}" --exclude e2e)
  case ${1:-} in
    --quick)
      cargo test --quiet "${within[@]}" --tests -- $(listed slow | sed 's/^/--skip /') &&
        cargo test --quiet -p e2e --tests -- --test-threads 6 $(listed main-job) ;;
    --rest)
      cargo test --quiet "${within[@]}" --tests -- $(listed slow) && cargo test --quiet --doc $(with_examples --workspace) &&
        cargo test --quiet -p e2e -- $(listed main-job | sed 's/^/--skip /') &&
        cargo test --quiet -p benches -p instructions --tests && cargo test --quiet -p chaos -- --test-threads 1 ;;
    *) cargo test --quiet "$@" ;;
  esac
}

if command -v cargo-nextest >/dev/null; then with_nextest "$@"; else with_cargo "$@"; fi
status=$?
[ ! -s "$NARTHEX_SKIPPED" ] || echo "$(tools/skipped.sh "$NARTHEX_SKIPPED" | sed -n 1p). What they need: tools/skipped.sh $NARTHEX_SKIPPED"
if [ $status = 0 ]; then echo "PASSED in $SECONDS s"; else echo "FAILED after $SECONDS s"; fi
exit $status
