#!/usr/bin/env bash
# Makes stand-ins for the images that deploy/compose pulls, so that tools/deploy-tests/test-compose.sh needs no registry. Needs root.
#
#   narthex-base                 Debian by debootstrap, with the packages that deploy/Dockerfile would install
#   narthex-binary               a binary that is already built
#   narthex-test-s3              SeaweedFS of conda-forge
#   narthex-test-alertmanager    Debian's Alertmanager
#   narthex-test-haproxy         Debian's HAProxy
#
#   tools/deploy-tests/compose-images.sh PATH-TO-NARTHEX
set -euo pipefail
cd "$(dirname "$0")/../.."
binary=$(realpath "$1")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

if ! docker run --rm --pull=never narthex-base haproxy -v >/dev/null 2>&1; then
  command -v debootstrap >/dev/null || DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends debootstrap >/dev/null
  echo "building narthex-base out of Debian packages"
  debootstrap --variant=minbase --include=ca-certificates,curl,haproxy,socat,wget,python3,prometheus-node-exporter \
    bookworm "$work/root" >"$work/log" || { tail -n 20 "$work/log"; exit 1; }
  mkdir -p "$work/root/venv/bin"
  ln -s /usr/bin/python3 "$work/root/venv/bin/python"
  printf 'home = /usr/bin\ninclude-system-site-packages = false\nversion = 3.11\n' >"$work/root/venv/pyvenv.cfg"
  # The packages of deploy/Dockerfile, built for the Python of this Debian.
  grep -oE '[a-z-]+==[0-9.]+' deploy/Dockerfile |
    xargs python3 -m pip install --quiet --python-version 3.11 --only-binary :all: --target "$work/root/venv/lib/python3.11/site-packages"
  rm -rf "$work/root/var/cache/apt/archives" "$work/root/var/lib/apt/lists"
  mkdir -p "$work/root/var/cache/apt/archives/partial" "$work/root/var/lib/apt/lists/partial"
  tar -C "$work/root" -c . | docker import - narthex-base >/dev/null
  rm -rf "$work/root"
fi

mkdir -p "$work/binary"
cp "$binary" "$work/binary/narthex"
tar -C "$work/binary" -c narthex | docker import - narthex-binary >/dev/null

if ! docker image inspect narthex-test-s3 >/dev/null 2>&1; then
  command -v micromamba >/dev/null || { echo "SeaweedFS comes from conda-forge: install micromamba" >&2; exit 1; }
  version=$(sed -n 's|.*image: chrislusf/seaweedfs:||p' deploy/compose/docker-compose.yml)
  micromamba create --quiet --yes --prefix "$work/s3" --channel conda-forge "seaweedfs=$version" >/dev/null
  printf 'FROM narthex-base\nCOPY weed /usr/bin/\nWORKDIR /data\n' | docker build -q -t narthex-test-s3 -f - "$work/s3/bin"
fi

eval "$(tools/peers.sh --require alertmanager)"
docker build -q -t narthex-test-alertmanager -f - "${NARTHEX_PEER_ALERTMANAGER%/bin/*}" <<'END'
FROM narthex-base
COPY . /usr/
RUN install -d -o nobody /alertmanager
USER nobody
ENTRYPOINT ["prometheus-alertmanager"]
END
printf 'FROM narthex-base\nUSER haproxy\n' | docker build -q -t narthex-test-haproxy -
