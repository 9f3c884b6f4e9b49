#!/usr/bin/env bash
# Builds a release with profile-guided optimisation (PGO): builds a binary that counts its branches, runs benchmarks on it, and builds
# again with those counts. Needs Linux, as the benchmarks do.
#
#   tools/build/pgo.sh FOLDER       builds in FOLDER, and writes FOLDER/narthex
set -euo pipefail
mkdir -p "$1"
folder=$(realpath "$1")
cd "$(dirname "$0")/../.."
# The compiler optimises for size what these phases do not run.
phases=write1,query,dashboards,restart,write10,scrape,blocks,rules,forward,otlp,promql,promql-blocks,history,recent,cluster,tenants,moving
host=$(rustc --print host-tuple)
built=$folder/$host/release/narthex

[ "$(uname -s)" = Linux ] || { echo "A profile-guided build needs Linux." >&2; exit 1; }
# Either would replace the flags of `build`, and the binary would silently lack the profile.
[ -z "${RUSTFLAGS+set}${CARGO_ENCODED_RUSTFLAGS+set}" ] ||
  { echo "A profile-guided build needs RUSTFLAGS and CARGO_ENCODED_RUSTFLAGS unset. Use .cargo/config.toml instead." >&2; exit 1; }
profdata=$(dirname "$(rustc --print target-libdir)")/bin/llvm-profdata
[ -x "$profdata" ] || { echo "llvm-profdata is missing; get it with: rustup component add llvm-tools" >&2; exit 1; }

# The flags are added to those of .cargo/config.toml. With --target, they do not apply to build scripts.
build() {
  local flags
  flags=$(printf "'%s'," -Cllvm-args=-disable-vp "$@")
  cargo build --locked --release -p narthex --target "$host" --target-dir "$folder" --config "target.'cfg(all())'.rustflags=[$flags]"
}

echo "== 1 of 3: building the instrumented binary"
cargo build --locked --release -p benches
bench=$(realpath "${CARGO_TARGET_DIR:-target}")/release/bench
# The benchmarks kill their servers, so the counters are mapped to a file (%c). That needs relocation, and rules out value profiles (-disable-vp).
# Instrumentation keeps unused functions of RocksDB's binding, which the system's library may lack.
build -Cprofile-generate -Cllvm-args=-runtime-counter-relocation -Clink-arg=-Wl,--unresolved-symbols=ignore-all

echo "== 2 of 3: running the benchmarks"
rm -rf "$folder/training"
LLVM_PROFILE_FILE=$folder/training/counters/%c%m.profraw \
  "$bench" --scale small --systems narthex --phases $phases --narthex "$built" --work "$folder/training"
"$profdata" merge --output "$folder/narthex.profdata" "$folder/training/counters"
rm -rf "$folder/training"

echo "== 3 of 3: building with the profile"
build "-Cprofile-use=$folder/narthex.profdata"
cp --remove-destination "$built" "$folder/narthex"
