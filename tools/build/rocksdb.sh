#!/usr/bin/env bash
# Prepares a folder from which every profile links RocksDB (ROCKSDB_LIB_DIR). It takes the distribution's static library if that
# fits. Otherwise it compiles the version that the Rust binding bundles, once. tools/setup.sh calls it.
#
#   tools/build/rocksdb.sh FOLDER                              quick if nothing has changed
#   NARTHEX_ROCKSDB=bundled tools/build/rocksdb.sh FOLDER      never takes the distribution's
#
# The binding is always generated from the bundled header. So a library fits if it has each function of
# tools/build/rocksdb-functions.txt with the signature of that header.
set -euo pipefail
folder=$1
cd "$(dirname "$0")/../.."
functions=tools/build/rocksdb-functions.txt
header=/usr/include/rocksdb/c.h
version=$(sed -n '/^name = "librocksdb-sys"/{n;s/version = "\(.*\)"/\1/p;}' Cargo.lock)

# Prints the path of a static library, or nothing.
archive() { cc -print-file-name="lib$1.a" 2>/dev/null | grep '^/' | xargs -I {} realpath {} || true; }

# Prints the declarations of a header without the names of parameters. Needs GCC.
declarations() {
  echo "#include \"$1\"" | cc -fsyntax-only -aux-info "$work/declarations" -x c - && sed 's|^/\*.*\*/ ||' "$work/declarations"
}

# Prints the functions of the list that are "called" or only "linked".
listed() { awk -v kind="$1" '$1 == kind { print $2 }' "$functions"; }

# Links the distribution's library into $work/out, or prints why it does not fit.
take_distribution() {
  local bundled ours theirs name library libraries=""
  [ "${NARTHEX_ROCKSDB:-}" != bundled ] || { echo "NARTHEX_ROCKSDB=bundled is set"; return 1; }
  [ -r "$header" ] && [ -n "$(archive rocksdb)" ] || { echo "the system has no static RocksDB"; return 1; }
  bundled=$(cargo metadata --locked --quiet --format-version 1 --filter-platform "$(rustc --print host-tuple)" |
    grep -o '"manifest_path":"[^"]*/librocksdb-sys-[^"/]*' | cut -d '"' -f 4)
  # Without the source, the bundled version cannot be compiled either.
  [ -d "$bundled" ] || { echo "cargo could not fetch the crates"; return 2; }
  if ! ours=$(declarations "$bundled/rocksdb/include/rocksdb/c.h") || ! theirs=$(declarations "$header"); then
    echo "the compiler cannot compare headers"
    return 1
  fi
  echo '#include <stdlib.h>' >"$work/absent.c"
  for name in $(listed called) $(listed linked); do
    if ! grep -q "[ *]$name (" <<<"$theirs" && listed linked | grep -qx "$name"; then
      echo "void $name(void) { abort(); }" >>"$work/absent.c"
    elif [ "$(grep "[ *]$name (" <<<"$ours" || echo unknown)" != "$(grep "[ *]$name (" <<<"$theirs")" ]; then
      echo "$name is missing or different in $header"
      return 1
    fi
  done
  for name in rocksdb snappy bz2 z lz4 zstd uring; do
    library=$(archive $name)
    libraries="$libraries${library:+ $library}"
  done
  # The library may have been built with something that has no static version here.
  echo 'int main(void) { return 0; }' >"$work/main.c"
  # shellcheck disable=SC2046,SC2086  # lists of words
  if ! { cc -fPIC -c -o "$work/out/absent.o" "$work/absent.c" &&
    cc -o "$work/probe" $(listed called | sed 's/^/-Wl,-u,/') "$work/main.c" $libraries -lstdc++ -lm -pthread -ldl; } 2>"$work/log"; then
    echo "the system's RocksDB does not link: $(sed -n 2p "$work/log")"
    return 1
  fi
  # rustc asks the linker for -lrocksdb. This linker script, found first, names the archives.
  echo "GROUP ( \"$folder/absent.o\"$libraries )" >"$work/out/librocksdb.so"
}

compile_bundled() {
  local kept=$folder-rocksdb-$version.a built
  if [ ! -e "$kept" ]; then
    echo "Compiling RocksDB ${version#*+}, because $1. This is slow, and done only once."
    built=$(ROCKSDB_COMPILE=1 cargo build --locked --profile quick -p librocksdb-sys --message-format json-render-diagnostics |
      grep '"build-script-executed".*librocksdb-sys@' | grep -o '"out_dir":"[^"]*' | cut -d '"' -f 4) ||
      { echo "RocksDB could not be compiled. It needs libclang and a compiler for C++20." >&2; exit 1; }
    cp "$built/librocksdb.a" "$kept.new" && mv "$kept.new" "$kept"
    cargo clean --quiet --profile quick -p librocksdb-sys
  fi
  rm -f "$work"/out/*
  ln -s "$kept" "$work/out/librocksdb.a"
}

inputs=$({
  echo "$version ${NARTHEX_ROCKSDB:-} $(archive stdc++)"
  cat tools/build/rocksdb.sh "$functions" "$header" 2>/dev/null || true
  archive rocksdb | xargs -I {} ls -ln {} | awk '{ print $5 }'
} | cksum)
if [ "$(cat "$folder/inputs" 2>/dev/null)" = "$inputs" ]; then exit 0; fi

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$work/out" "$folder"
status=0
reason=$(take_distribution) || status=$?
case $status in
  0) echo "RocksDB: the system's library fits." ;;
  1) compile_bundled "$reason" ;;
  *) echo "$reason" >&2 && exit 1 ;;
esac
# With the C++ library linked statically as well, the program needs nothing but libc.
if [ -n "$(archive stdc++)" ]; then echo "INPUT ( $(archive stdc++) )" >"$work/out/libstdc++.so"; fi
rm -f "${folder:?}"/*
mv "$work"/out/* "$folder/"
echo "$inputs" >"$folder/inputs"
