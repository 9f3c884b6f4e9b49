#!/usr/bin/env bash
# Builds released versions from the history of this repository, for the tests of upgrades. Prints the folder that
# NARTHEX_RELEASED has to name. Each version takes about as long as the first build of the checkout.
#
#   tools/released.sh             the last version of tests/released.txt
#   tools/released.sh 0.4 0.5     these versions
set -euo pipefail
cd "$(dirname "$0")/.."
cache=${XDG_CACHE_HOME:-$HOME/.cache}
released=$cache/narthex-released
[ $# -gt 0 ] || set -- "$(awk 'END { print $1 }' tests/released.txt)"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

build() {
  local commit=$1 source=$work/$1 program role
  git cat-file -e "$commit^{commit}" 2>/dev/null || { echo "this clone lacks the commit $commit: run git fetch --unshallow" >&2; exit 1; }
  mkdir -p "$source" "$released/$commit"
  # With the current time, so that cargo does not take the files for those of another version.
  git archive "$commit" | tar -xm -C "$source"
  # A build folder of its own leaves the program of this checkout alone.
  (cd "$source" && XDG_CACHE_HOME=$released/build tools/setup.sh && CARGO_TARGET_DIR=$released/build/narthex-target cargo build --locked -p narthex)
  program=$released/build/narthex-target/debug/narthex
  for role in all ruler ingester distributor querier store compactor scraper admin; do
    # Early versions lack some roles.
    if "$program" "$role" --help >"$work/help" 2>/dev/null; then echo "== $role" && cat "$work/help"; fi
  done >"$released/$commit/flags.txt"
  xz -0 -T0 <"$program" >"$work/narthex.xz"
  mv "$work/narthex.xz" "$released/$commit/"
}

for version in "$@"; do
  commit=$(awk -v version="$version" '$1 "" == version "" { print $2 }' tests/released.txt)
  [ -n "$commit" ] || { echo "tests/released.txt has no version $version" >&2; exit 2; }
  [ -f "$released/$commit/narthex.xz" ] || build "$commit" >&2
done
echo "$released"
