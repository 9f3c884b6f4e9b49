#!/usr/bin/env bash
# Runs a command in a copy of this checkout, in a Debian that has nothing but make, git, sudo and this machine's Rust.
# As root; needs debootstrap.
#
#   tools/tests/in-debian.sh SUITE FOLDER USER COMMAND…
#
# FOLDER is the root of that Debian. It is created if it does not exist, and kept. USER is root, or "user", who may use sudo.
set -euo pipefail
[ $# -ge 4 ] || { echo "usage: tools/tests/in-debian.sh SUITE FOLDER root|user COMMAND…" >&2; exit 2; }
[ "$(id -u)" -eq 0 ] || { echo "this needs root, for debootstrap and chroot" >&2; exit 1; }
# In namespaces of its own, no mount and no process outlives the command.
if [ $$ -ne 1 ]; then exec unshare --mount --pid --fork --kill-child "$0" "$@"; fi
suite=$1
root=$(realpath -m "$2")
user=$3
shift 3
cd "$(dirname "$0")/../.."

if [ ! -d "$root" ]; then
  command -v debootstrap >/dev/null || { echo "debootstrap is missing; get it with: apt-get install debootstrap" >&2; exit 1; }
  debootstrap --variant=minbase --include=sudo,make,git,ca-certificates "$suite" "$root" http://deb.debian.org/debian >/dev/null
fi
[ "$root" != / ] && [ -e "$root/etc/debian_version" ] || { echo "$root is not a Debian made by debootstrap" >&2; exit 1; }
if ! chroot "$root" id user >/dev/null 2>&1; then
  chroot "$root" useradd --create-home user
  echo 'user ALL=(ALL) NOPASSWD: ALL' >"$root/etc/sudoers.d/user"
fi
cp -L /etc/resolv.conf /etc/hosts "$root/etc/"
# A proxy or a mirror may need the certificates that this machine trusts.
certificates=/etc/certificates-of-the-host.crt
cp -L "${SSL_CERT_FILE:-/etc/ssl/certs/ca-certificates.crt}" "$root$certificates"

home=$(chroot "$root" getent passwd "$user" | cut -d : -f 6)
mkdir -p "$root$home/narthex" "$root/opt/rust"
git ls-files -z --cached --others --exclude-standard | tar --null --ignore-failed-read -cT - | tar -xC "$root$home/narthex"
chroot "$root" chown -R "$user:" "$home/narthex"
mount --bind -o ro "$(rustc --print sysroot)" "$root/opt/rust"
mount -t proc proc "$root/proc"
mount -t sysfs -o ro sysfs "$root/sys" # node_exporter reads it
mount --rbind /dev "$root/dev"
chroot "$root" setpriv --reuid "$user" --regid "$user" --init-groups env -i -C "$home/narthex" HOME="$home" \
  PATH=/opt/rust/bin:/usr/local/bin:/usr/sbin:/usr/bin SSL_CERT_FILE=$certificates CARGO_HTTP_CAINFO=$certificates \
  PIP_CERT=$certificates "$@"
