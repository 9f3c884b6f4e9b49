#!/usr/bin/env bash
# Builds Narthex for arm64 on a Debian for amd64, and tests it under QEMU: formats, PromQL, the data of released versions, and a
# cluster with nodes of both architectures. It needs the packages g++-aarch64-linux-gnu and qemu-user.
set -euo pipefail
cd "$(dirname "$0")/../.."
triple=aarch64-unknown-linux-gnu
folder=${XDG_CACHE_HOME:-$HOME/.cache}/narthex-arm64
libraries=$folder/debian/usr/lib/aarch64-linux-gnu
crates="chunkenc block wal batch head model json exposition promql promql-engine"

for program in aarch64-linux-gnu-g++ qemu-aarch64; do
  command -v $program >/dev/null || { echo "$program is missing; get it with: apt-get install g++-aarch64-linux-gnu qemu-user"; exit 1; }
done
[ -d "$(rustc --print target-libdir --target $triple)" ] || { echo "Rust for arm64 is missing; get it with: rustup target add $triple"; exit 1; }
mkdir -p "$folder/bin" "$folder/lists/partial"

# Unpacks RocksDB and its libraries with package lists of its own, so that the system gets no second architecture.
if [ ! -e "$libraries/librocksdb.a" ]; then
  apt=(apt-get -qq -o APT::Architecture=arm64 -o APT::Architectures=arm64 -o "Dir::State::Lists=$folder/lists"
    -o "Dir::Cache=$folder/lists" -o Dir::State::Status=/dev/null -o "APT::Sandbox::User=$(id -un)")
  "${apt[@]}" update
  (cd "$folder" && "${apt[@]}" download libsnappy-dev libbz2-dev zlib1g-dev liblz4-dev libzstd-dev liburing-dev librocksdb-dev)
  for package in "$folder"/*.deb; do dpkg -x "$package" "$folder/debian" && rm "$package"; done
fi
printf '#!/bin/sh\nexec aarch64-linux-gnu-gcc -B "%s" "$@"\n' "$libraries" >"$folder/bin/cc"
chmod +x "$folder/bin/cc"
PATH=$folder/bin:$PATH tools/build/rocksdb.sh "$folder/static-libraries"

emulator="qemu-aarch64 -cpu cortex-a72 -L /usr/aarch64-linux-gnu"
cross() {
  CARGO_TARGET_DIR="$folder/target" ROCKSDB_LIB_DIR="$folder/static-libraries" \
    CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_RUNNER="$emulator" \
    cargo "$@" --locked --target $triple
}

cross build -p narthex
built=$folder/target/$triple/debug/narthex
# Some kernels for arm64 have pages of 16 or 64 KiB, and jemalloc aborts if it was built for smaller ones.
$emulator -p 65536 "$built" --version

# shellcheck disable=SC2046,SC2086  # lists of words
cross test --no-fail-fast $(printf -- '-p %s ' $crates) --lib --tests

printf '#!/bin/sh\nexec %s "%s" "$@"\n' "$emulator" "$built" >"$folder/bin/narthex"
chmod +x "$folder/bin/narthex"
export NARTHEX_BIN=$folder/bin/narthex
tools/test.sh -p e2e -- the_data_of_a_released_version released_parquet_blocks_open
# The released programs are for amd64, so an upgrade goes through a mixed cluster. It runs alone, because emulated nodes are slow.
tools/test.sh -p chaos -- a_cluster_of_a_released_version_is_upgraded
