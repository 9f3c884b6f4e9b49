#!/usr/bin/env bash
# Gives the nodes of tools/k8s.sh the image of deploy/Dockerfile, made of a program that is already built and busybox in the
# place of Debian: no image is pulled.
#
#   tools/k8s-image.sh NAME PATH-TO-NARTHEX
set -euo pipefail
here=$(dirname "$(realpath "$0")")
root=$(mktemp -d)
trap 'rm -r "$root"' EXIT
chmod 755 "$root"
mkdir -p "$root"/{bin,tmp,usr/local/bin}
cp "$(command -v busybox)" "$root/bin/"
busybox --list | grep -vx busybox | while read -r name; do ln -s busybox "$root/bin/$name"; done
strip --strip-debug -o "$root/usr/local/bin/narthex" "$2"
"$here/copy-libraries.sh" "$2" "$root"
mkdir -p "$root/etc/ssl/certs"
cp -L /etc/ssl/certs/ca-certificates.crt "$root/etc/ssl/certs/"
cp "$here/../deploy/image/entrypoint.sh" "$root/bin/prometheus"
"$here/k8s.sh" image "$1" "$root" /bin/prometheus
