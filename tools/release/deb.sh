#!/usr/bin/env bash
# Packs a built program as a Debian package: the program, a systemd unit, /etc/narthex, /etc/default/narthex, and what
# tools/release/share.sh writes.
#
#   tools/release/deb.sh PATH-TO-NARTHEX FOLDER       prints the path of the package
set -euo pipefail
program=$(realpath "$1")
folder=$(realpath "$2")
cd "$(dirname "$0")/../.."
command -v dpkg-deb >/dev/null || { echo "dpkg-deb is missing: packages can be built on Debian and Ubuntu" >&2; exit 1; }
version=$(sed -n '/^\[workspace.package\]/,/^\[/s/^version = "\(.*\)"/\1/p' Cargo.toml)
architecture=$(dpkg --print-architecture)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
chmod 755 "$work" # becomes the mode of /

install -D -m 755 "$program" "$work/usr/bin/narthex"
strip --strip-debug "$work/usr/bin/narthex" 2>/dev/null || true # needs binutils
install -D -m 644 deploy/debian/narthex.service "$work/lib/systemd/system/narthex.service"
install -D -m 644 deploy/debian/default "$work/etc/default/narthex"
install -D -m 644 deploy/config/prometheus.yml "$work/etc/narthex/prometheus.yml"
install -D -m 644 deploy/config/rules.yml "$work/etc/narthex/rules.yml"
install -D -m 644 deploy/mixin/alerts.yml "$work/etc/narthex/alerts.yml"
sed -i 's/^rule_files: \[/&"alerts.yml", /' "$work/etc/narthex/prometheus.yml"
tools/release/share.sh "$program" "$work/usr/share"
mkdir "$work/DEBIAN"
for script in postinst prerm postrm; do install -m 755 deploy/debian/$script "$work/DEBIAN/$script"; done
printf '%s\n' /etc/default/narthex /etc/narthex/{prometheus,rules,alerts}.yml >"$work/DEBIAN/conffiles"
# The newest version of libc whose functions the program needs.
libc=$(objdump -T "$program" 2>/dev/null | grep -oE 'GLIBC_[0-9.]+' | cut -d_ -f2 | sort -Vu | tail -n 1)
cat >"$work/DEBIAN/control" <<END
Package: narthex
Version: $version
Architecture: $architecture
Maintainer: Narthex <narthex@localhost>
Section: net
Priority: optional
Depends: libc6 (>= ${libc:-2.36}), libgcc-s1, passwd, procps
Installed-Size: $(du -sk "$work" | cut -f1)
Description: Prometheus server that also runs as a cluster
 Scrapes with your prometheus.yml, takes the command line of Prometheus, and
 answers PromQL through its HTTP API.
END
dpkg-deb --root-owner-group -Zgzip -z3 --build "$work" "$folder/narthex_${version}_$architecture.deb" >/dev/null
echo "$folder/narthex_${version}_$architecture.deb"
