#!/usr/bin/env bash
# Installs what the build needs and writes .cargo/config.toml, so that a bare `cargo`, `cargo fuzz` and `make` build the same thing.
# Without apt it installs nothing, and names what is missing. Quick when nothing is to be done.
#
#   tools/setup.sh            for building
#   tools/setup.sh --runner   for `make test` as well
#   tools/setup.sh --tests    for lints and all tests as well
set -euo pipefail
cd "$(dirname "$0")/.."
cache=${XDG_CACHE_HOME:-$HOME/.cache}
# Outside the build folder, because compiling RocksDB is slow.
libraries=$cache/narthex-libraries/static
purpose=${1:-}
case $purpose in
  '' | --runner) tests=false ;;
  --tests) tests=true ;;
  *) echo "usage: tools/setup.sh [--runner | --tests]" >&2 && exit 2 ;;
esac

has() { command -v "$1" >/dev/null; }

check_rust() {
  local needed found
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
  if $tests && has rustup && ! { cargo fmt --version && cargo clippy --version; } >/dev/null 2>&1; then
    echo "Installing with rustup: rustfmt clippy"
    rustup component add rustfmt clippy
  fi
}

install_with_apt() {
  local packages="" package sudo=""
  # bindgen reads RocksDB's header with libclang. mold links in a fifth of the time.
  local wanted="gcc g++ libc6-dev make ca-certificates libclang-dev librocksdb-dev mold xz-utils"
  if $tests; then
    wanted="$wanted binutils curl procps"
    # Python runs an S3 server and a sample application (tools/peers.sh). Regular expressions are compared with Go's.
    python3 -c 'import ensurepip' 2>/dev/null || wanted="$wanted python3-venv"
    has go || wanted="$wanted golang-go"
  fi
  for package in $wanted; do
    dpkg-query -W -f='${Status}' "$package" 2>/dev/null | grep -q ' ok installed' || packages="$packages $package"
  done
  [ -n "$packages" ] || return 0
  if [ "$(id -u)" -ne 0 ]; then
    has sudo || { echo "Packages are missing, and so is sudo. As root, run: apt-get install$packages" >&2; exit 1; }
    sudo=sudo
  fi
  echo "Installing with ${sudo:+sudo }apt-get:$packages"
  # One broken source fails the update, but the packages may come from another.
  $sudo apt-get update -qq || true
  # shellcheck disable=SC2086  # a list of words
  $sudo env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends $packages >/dev/null
}

has_libclang() {
  local file
  [ -z "${LIBCLANG_PATH:-}" ] || return 0
  if [ "$(uname -s)" = Darwin ]; then xcode-select -p >/dev/null 2>&1; return; fi
  for file in /usr{,/local}/lib{,64}/{,llvm*/lib*/,llvm/*/lib*/}libclang{,-[0-9]*}.so*; do
    [ ! -e "$file" ] || return 0
  done
  return 1
}

name_what_is_missing() {
  local missing="" program
  for program in cc c++ make; do has $program || missing="$missing $program"; done
  has_libclang || missing="$missing libclang"
  if [ -n "$purpose" ]; then for program in tar xz; do has $program || missing="$missing $program"; done; fi
  if $tests; then has curl || missing="$missing curl"; fi
  [ -n "$missing" ] || return 0
  cat >&2 <<TEXT
The build needs:$missing. To get them:
  Fedora   sudo dnf install gcc gcc-c++ make clang-devel libstdc++-static curl tar xz
  macOS    xcode-select --install; for the tests also: brew install xz
If libclang is installed in an unusual place, name its folder in LIBCLANG_PATH.
TEXT
  exit 1
}

write_cargo_config() {
  local config="# Written by tools/setup.sh; not in git.
[env]
ROCKSDB_LIB_DIR = \"$libraries\"
# jemalloc aborts on a kernel with larger pages than it was built for. On arm64 they have up to 64 KiB.
AARCH64_UNKNOWN_LINUX_GNU_JEMALLOC_SYS_WITH_LG_PAGE = \"16\""
  if has mold; then
    config="$config
[target.'cfg(target_os = \"linux\")']
rustflags = [\"-C\", \"link-arg=-fuse-ld=mold\"]"
  fi
  # Untouched when equal: cargo builds anew when it changes.
  if [ "$(cat .cargo/config.toml 2>/dev/null)" != "$config" ]; then echo "$config" >.cargo/config.toml; fi
}

# Tests run without them, only slower and with one lint less. Compiling them would take longer than they save.
fetch_test_tools() {
  local tools=$cache/narthex-tools
  if has cargo-nextest || [ -x "$tools/bin/cargo-nextest" ] || ! has micromamba; then return 0; fi
  echo "Fetching from conda-forge into $tools: cargo-nextest cargo-machete"
  micromamba create --quiet --yes --prefix "$tools" --channel conda-forge cargo-nextest=0.9 cargo-machete=0.9 >/dev/null ||
    echo "That failed; tests run with cargo test." >&2
}

check_rust
if has apt-get && has dpkg-query; then install_with_apt; else name_what_is_missing; fi
mkdir -p .cargo
write_cargo_config
if [ $# -gt 0 ]; then fetch_test_tools; fi
tools/build/rocksdb.sh "$libraries"
