#!/usr/bin/env bash
# Copies the loader and the shared libraries of a binary into the root folder of an image. The libraries go to /usr/lib,
# because the image has no ld.so.cache that could name other folders.
#
#   tools/copy-libraries.sh BINARY ROOT
set -euo pipefail
# ldd fails for a static binary.
{ ldd "$1" 2>/dev/null || true; } | while read -r name arrow path _; do
  if [[ $name = /* ]]; then
    install -D "$name" "$2$name"
  elif [ "$arrow" = "=>" ]; then
    install -D "$path" "$2/usr/lib/$name"
  fi
done
