#!/usr/bin/env bash
# Installs what the build needs (Debian packages, no prompts) and writes .cargo/config.toml, so that a bare `cargo`, `cargo fuzz`
# and `make` build the same thing in the same folder. Quick when nothing is to be done.
set -euo pipefail
cd "$(dirname "$0")/.."

needed=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
found=$(cargo --version 2>/dev/null | cut -d ' ' -f 2 || true)
if ! printf '%s\n' "$needed" "${found:-0}" | sort -VC; then
  cat >&2 <<TEXT
Narthex needs Rust $needed or newer; this machine has ${found:-none}. To get it:
  curl --proto '=https' --tlsv1.2 -sSf https://sh.rustup.rs | sh      # then open a new terminal
If you have rustup already: rustup update
TEXT
  exit 1
fi

packages=()
need() { dpkg-query -W -f='${Status}' "$1" 2>/dev/null | grep -q 'install ok installed' || packages+=("$1"); }
need gcc
need libc6-dev
need make
need librocksdb-dev # RocksDB from source takes ten minutes
need libclang-dev   # bindgen, for RocksDB's header
need mold           # links in a fifth of the time

if [ ${#packages[@]} -gt 0 ]; then
  sudo=""
  if [ "$(id -u)" -ne 0 ]; then sudo="sudo"; fi
  echo "installing Debian packages: ${packages[*]}"
  if ! apt-cache show "${packages[0]}" >/dev/null 2>&1; then $sudo apt-get update -qq; fi
  DEBIAN_FRONTEND=noninteractive $sudo apt-get install -y -qq --no-install-recommends "${packages[@]}" >/dev/null ||
    { $sudo apt-get update -qq && DEBIAN_FRONTEND=noninteractive $sudo apt-get install -y -qq --no-install-recommends "${packages[@]}" >/dev/null; }
fi

lib="/usr/lib/$(gcc -print-multiarch)"
target="${XDG_CACHE_HOME:-$HOME/.cache}/narthex-target"
mkdir -p .cargo "$target"

# RocksDB, its compression libraries and the C++ library are linked statically, so that the binary needs nothing but libc.
# rustc asks the linker for -lrocksdb and -lstdc++; these linker scripts, found first, name the archives.
libraries="$target/static-libraries"
archives=()
for name in rocksdb snappy bz2 z lz4 zstd; do archives+=("$lib/lib$name.a"); done
if ls "${archives[@]}" >/dev/null 2>&1; then
  mkdir -p "$libraries"
  echo "GROUP ( ${archives[*]} )" >"$libraries/librocksdb.so"
  # The binding's options refer to the destructor of a write buffer manager, which RocksDB before 8.8 does not have.
  # Narthex creates none, so nothing calls it: it only needs an address.
  if ! grep -q rocksdb_write_buffer_manager_destroy /usr/include/rocksdb/c.h; then
    echo "rocksdb_write_buffer_manager_destroy = rocksdb_free;" >>"$libraries/librocksdb.so"
  fi
  echo "INPUT ( $(gcc -print-file-name=libstdc++.a) )" >"$libraries/libstdc++.so"
else
  libraries=$lib # the shared ones
fi

config="$(
  cat <<TOML
# Written by tools/setup.sh; not in git.
[build]
target-dir = "$target"

[env]
TOML
  if [ -e "$lib/librocksdb.so" ]; then
    cat <<TOML
ROCKSDB_LIB_DIR = "$libraries"
TOML
  fi
  if command -v mold >/dev/null; then
    cat <<TOML
[target.'cfg(target_os = "linux")']
rustflags = ["-C", "link-arg=-fuse-ld=mold"]
TOML
  fi
)"
# Untouched when equal: cargo builds anew when it changes.
if [ "$(cat .cargo/config.toml 2>/dev/null)" != "$config" ]; then echo "$config" >.cargo/config.toml; fi
