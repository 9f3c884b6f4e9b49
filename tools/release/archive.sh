#!/usr/bin/env bash
# Packs a built program as a tar archive, with a configuration, alert rules, licences, man pages and completions.
#
#   tools/release/archive.sh PATH-TO-NARTHEX FOLDER       prints the path of the archive
set -euo pipefail
program=$(realpath "$1")
folder=$(realpath "$2")
cd "$(dirname "$0")/../.."
version=$("$program" --version | awk 'NR == 1 { print $2 }')
name=narthex-$version.$(uname -s | tr '[:upper:]' '[:lower:]')-$(uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/')
echo "the binary has $(($(wc -c <"$program") / 1000000)) MB" >&2
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir "$work/$name"
cp "$program" "$work/$name/narthex"
cp deploy/config/prometheus.yml deploy/config/rules.yml deploy/mixin/alerts.yml "$work/$name/"
tools/release/share.sh "$program" "$work/$name/share"
tar -C "$work" -czf "$folder/$name.tar.gz" "$name"
echo "$folder/$name.tar.gz"
