#!/usr/bin/env bash
# Fails if the tests of one crate would compile a library with other features than the tests of all crates.
set -euo pipefail
cd "$(dirname "$0")/../.."

libraries() { cargo tree --quiet --prefix none --format '{p} {f}' "$@" | grep -v ' (/' | sed 's/ (\*)$//' | grep . | sort -u; }

diff <(libraries --workspace) <(libraries -p test-features) && exit
echo "tests/features/Cargo.toml lacks the libraries or features that are marked with <" >&2
exit 1
