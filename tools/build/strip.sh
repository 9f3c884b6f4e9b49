#!/bin/sh
# Strips a release build in place. It keeps the names of functions, which profiles need.
#
#   tools/build/strip.sh PROGRAM
set -eu
if strip --version 2>/dev/null | grep -q GNU; then
  # Rust's two manglings, and the C libraries that use CPU or memory. mold adds a second name for many functions.
  # The names of destructors and of log statements would take 5 MB.
  strip --strip-all -w -K '!*$*got' -K '!*drop_in_place*' -K '!*__CALLSITE*' -K '_ZN*17h*E*' -K '_R*' -K 'ZSTD_*' -K '_rjem_*' "$1"
else
  strip -S "$1"
fi
