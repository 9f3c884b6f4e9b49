#!/usr/bin/env bash
# Runs tests, and ends with those that were skipped. With cargo-nextest all tests share one pool; without it, `cargo test`
# runs one test program after the other.
#
#   tools/test.sh --workspace
#   tools/test.sh -p head -p wal
set -uo pipefail
cd "$(dirname "$0")/.." || exit
cache=${XDG_CACHE_HOME:-$HOME/.cache}
export PATH=$PATH:$cache/narthex-tools/bin
export NARTHEX_SKIPPED=$cache/narthex-target/skipped-tests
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

status=0
if command -v cargo-nextest >/dev/null; then
  cargo nextest run --cargo-quiet --no-tests=pass --test-threads $((3 * $(getconf _NPROCESSORS_ONLN))) "$@" || status=$?
  examples=$(with_examples "$@")
  # shellcheck disable=SC2086  # a list of words
  [ -z "$examples" ] || cargo test --quiet --doc $examples >/dev/null || { echo "examples fail: cargo test --doc" $examples; status=1; }
else
  cargo test --quiet "$@" || status=$?
fi
tools/skipped.sh "$NARTHEX_SKIPPED"
exit $status
