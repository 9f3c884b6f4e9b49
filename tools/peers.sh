#!/usr/bin/env bash
# Unpacks, never installs, the programs that tests and benchmarks compare Narthex with, under
# ${XDG_CACHE_HOME:-$HOME/.cache}/narthex-peers: Debian packages by `apt-get download` and `dpkg -x`, Python packages in
# one venv per peer, packages of conda-forge by micromamba. Any user can run it; root is only asked for where apt has no
# package lists yet.
#
#   tools/peers.sh              fetch what is missing; a comment line per peer, then the variables
#   tools/peers.sh --require    the same, but exits 1 if a peer cannot be had
#   tools/peers.sh --env        only the variables of the peers that are there; fetches nothing
#   tools/peers.sh [...] NAME…  only these peers
#
# Standard output is shell in every mode: eval "$(tools/peers.sh)", or env $(tools/peers.sh --env) COMMAND.
set -u -o pipefail

cache=${XDG_CACHE_HOME:-$HOME/.cache}/narthex-peers
# Part of every stamp: raise it when what a peer's folder holds changes, and each is fetched anew.
recipe=2
all="prometheus alertmanager node-exporter pushgateway blackbox-exporter victoria-metrics fastapi opentelemetry moto libfaketime haproxy nginx parquet-readers helm garage zookeeper"

# What a peer is: "deb PACKAGE", "jars PACKAGE…", "pip REQUIREMENT…" or "conda PACKAGE…". Versions are fixed so that a run next year compares the same.
source_of() {
  case $1 in
    prometheus) echo deb prometheus ;;
    victoria-metrics) echo deb victoria-metrics ;;
    libfaketime) echo deb libfaketime ;;
    haproxy | nginx) echo deb "$1" ;;
    alertmanager | node-exporter | pushgateway | blackbox-exporter) echo deb "prometheus-$1" ;;
    fastapi) echo pip prometheus-fastapi-instrumentator==8.1.1 fastapi==0.171.0 uvicorn==0.59.1 ;;
    opentelemetry) echo pip opentelemetry-sdk==1.46.2 opentelemetry-exporter-otlp-proto-http==1.46.2 ;;
    moto) echo pip 'moto[server]==5.2.7' ;;
    parquet-readers) echo pip polars==2.2.0 duckdb==2.0.1 pyarrow==27.0.0 ;;
    helm) echo conda kubernetes-helm=4.2 kubernetes-client=1.34 ;;
    garage) echo conda garage=2.2 ;;
    zookeeper) echo jars libzookeeper-java libslf4j-java libdropwizard-metrics-java libsnappy-java libcommons-io-java ;;
    *) return 1 ;;
  esac
}

# The variables a peer gives: VARIABLE=path within its folder.
variables_of() {
  case $1 in
    prometheus) echo PROMETHEUS=usr/bin/prometheus PROMTOOL=usr/bin/promtool ;;
    alertmanager) echo ALERTMANAGER=usr/bin/prometheus-alertmanager AMTOOL=usr/bin/amtool ;;
    node-exporter) echo NODE_EXPORTER=usr/bin/prometheus-node-exporter ;;
    pushgateway) echo PUSHGATEWAY=usr/bin/prometheus-pushgateway ;;
    blackbox-exporter) echo BLACKBOX_EXPORTER=usr/bin/prometheus-blackbox-exporter ;;
    victoria-metrics) echo VICTORIA_METRICS=usr/bin/victoria-metrics ;;
    fastapi) echo FASTAPI_PYTHON=bin/python ;;
    opentelemetry) echo OPENTELEMETRY_PYTHON=bin/python ;;
    parquet-readers) echo PARQUET_PYTHON=bin/python ;;
    helm) echo HELM=bin/helm KUBECTL=bin/kubectl ;;
    garage) echo GARAGE=bin/garage ;;
    zookeeper) echo ZOOKEEPER=usr/share/java/zookeeper.jar ;;
    moto) echo MOTO_SERVER=bin/moto_server ;;
    nginx) echo NGINX=usr/sbin/nginx ;;
    haproxy) echo HAPROXY=usr/sbin/haproxy ;;
    libfaketime) echo "LIBFAKETIME=usr/lib/$(uname -m)-linux-gnu/faketime/libfaketimeMT.so.1" ;;
  esac
}

# Complete means: the stamp is of this recipe and every file it promises is still there. The stamp is written last.
complete() {
  local stamped="" pair
  [ -r "$cache/$1.stamp" ] && read -r stamped <"$cache/$1.stamp"
  [ "$stamped" = "recipe $recipe $(source_of "$1")" ] || return 1
  for pair in $(variables_of "$1"); do
    [ -r "$cache/$1/${pair#*=}" ] || return 1
  done
}

print_variables() {
  local pair
  for pair in $(variables_of "$1"); do
    printf 'NARTHEX_PEER_%s=%q\n' "${pair%%=*}" "$cache/$1/${pair#*=}"
  done
}

# Fails with the last telling line of $log.
because() {
  grep -E '^(E:|ERROR|Error|error)' "$log" | tail -n 1 | cut -c 1-300 >"$log.reason"
  [ -s "$log.reason" ] || tail -n 1 "$log" | cut -c 1-300 >"$log.reason"
  return 1
}

download() {
  # The sandbox user cannot write into a private folder; apt would only warn, but warns at length.
  (cd "$work" && timeout 300 apt-get -q -o Acquire::Retries=2 -o APT::Sandbox::User="$(id -un)" download "$@") >>"$log" 2>&1
}

# Package lists are refreshed once per run, and only after a download failed: they are missing or older than the mirror.
refreshed=no
refresh_lists() {
  [ "$refreshed" = no ] && [ "$(id -u)" = 0 ] || return 1
  refreshed=yes
  timeout 300 apt-get -q update >>"$log" 2>&1
}

# The packages that package $1 depends on, first alternatives only, without versions.
depends_of() {
  dpkg-deb -f "$1" Pre-Depends Depends | sed 's/^[A-Za-z-]*: //' | tr ',' '\n' |
    sed 's/|.*//; s/(.*)//; s/:any//; s/[[:space:]]//g' | grep -E '^lib'
}

# The libraries that the downloaded packages depend on, and that are neither installed nor downloaded.
absent_libraries() {
  local path name
  for name in $(for path in "$work"/*.deb; do depends_of "$path"; done | sort -u); do
    compgen -G "$work/${name}_*.deb" >/dev/null || dpkg-query -W -f '${db:Status-Status}\n' "$name" 2>/dev/null | grep -x installed >/dev/null ||
      echo "$name"
  done
}

# A binary that lacks shared libraries gets them from its dependencies, unpacked beside it, and a wrapper that execs it,
# so that the process keeps its id and the machine stays as it was.
supply_libraries() {
  local root=$1 pair binary path missing=no
  for pair in $(variables_of "$peer"); do
    [[ $(ldd "$root/${pair#*=}" 2>/dev/null) != *'not found'* ]] || missing=yes
  done
  [ "$missing" = yes ] || return 0
  while mapfile -t libraries < <(absent_libraries) && [ "${#libraries[@]}" -gt 0 ]; do
    download "${libraries[@]}" && [ "$(absent_libraries | head -n 1)" != "${libraries[0]}" ] || return 1
  done
  for path in "$work"/lib*.deb; do dpkg -x "$path" "$root" || return 1; done
  for pair in $(variables_of "$peer"); do
    binary=${pair#*=}
    mv "$root/$binary" "$root/$binary.unwrapped" || return 1
    cat >"$root/$binary" <<'WRAPPER'
#!/bin/sh
root=$(cd "$(dirname "$0")/../.." && pwd)
libraries=$(find "$root/usr/lib" "$root/lib" -name '*.so*' -exec dirname {} + 2>/dev/null | sort -u | tr '\n' ':')
LD_LIBRARY_PATH=$libraries${LD_LIBRARY_PATH:-} exec "$0.unwrapped" "$@"
WRAPPER
    chmod +x "$root/$binary" || return 1
  done
}

fetch_deb() {
  local package=$1 deb
  command -v apt-get dpkg >>"$log" 2>&1 || { echo "error: apt-get and dpkg are not on this machine" >>"$log"; because; return 1; }
  download "$package" || { refresh_lists && download "$package"; } || { because; return 1; }
  deb=$(echo "$work/$package"_*.deb)
  mkdir "$work/root" && dpkg -x "$deb" "$work/root" >>"$log" 2>&1 && supply_libraries "$work/root" || { because; return 1; }
  # From Debian 13 on, promtool is a package of its own.
  if [ "$package" = prometheus ] && [ ! -e "$work/root/usr/bin/promtool" ]; then
    download promtool && dpkg -x "$work"/promtool_*.deb "$work/root" >>"$log" 2>&1 || { because; return 1; }
  fi
  rm -rf "${cache:?}/$peer" && mv "$work/root" "$cache/$peer" || { because; return 1; }
  version=$(dpkg-deb -f "$deb" Version)
}

# Debian's Java libraries, without their dependencies and without a Java runtime.
fetch_jars() {
  local deb
  download "$@" || { refresh_lists && download "$@"; } || { because; return 1; }
  for deb in "$work"/*.deb; do dpkg -x "$deb" "$work/root" >>"$log" 2>&1 || { because; return 1; }; done
  rm -rf "${cache:?}/$peer" && mv "$work/root" "$cache/$peer" || { because; return 1; }
  version=$(dpkg-deb -f "$work/$1"_*.deb Version)
}

fetch_pip() {
  # A venv holds absolute paths, so it is made in place; until the stamp is there nobody reads it.
  rm -rf "${cache:?}/$peer" &&
    python3 -m venv "$cache/$peer" >>"$log" 2>&1 &&
    timeout 900 "$cache/$peer/bin/python" -m pip install --quiet --no-input "$@" >>"$log" 2>&1 || { because; return 1; }
  version=$*
}

fetch_conda() {
  command -v micromamba >>"$log" 2>&1 || { echo "error: micromamba is not on this machine" >>"$log"; because; return 1; }
  rm -rf "${cache:?}/$peer" &&
    timeout 900 micromamba create --quiet --yes --prefix "$cache/$peer" --channel conda-forge "$@" >>"$log" 2>&1 || { because; return 1; }
  version=$*
}

fetch() {
  local kind rest
  peer=$1
  work=$(mktemp -d "$cache/work.XXXXXX") || return 1
  log=$cache/$peer.log
  : >"$log"
  read -r kind rest < <(source_of "$peer")
  # shellcheck disable=SC2086  # the requirements are words
  "fetch_$kind" $rest && printf 'recipe %s %s\n%s\n' "$recipe" "$(source_of "$peer")" "$version" >"$work/stamp" &&
    mv "$work/stamp" "$cache/$peer.stamp" && complete "$peer"
  local status=$?
  rm -rf "$work"
  return $status
}

only_env=no
require=no
names=""
for argument in "$@"; do
  case $argument in
    --env) only_env=yes ;;
    --require) require=yes ;;
    -*) echo "peers.sh: unknown option $argument" >&2; exit 2 ;;
    *) source_of "$argument" >/dev/null || { echo "peers.sh: unknown peer $argument (have: $all)" >&2; exit 2; }
      names="$names $argument" ;;
  esac
done
names=${names:-$all}

lacking=0
if [ "$only_env" = no ]; then
  mkdir -p "$cache" || exit 1
  # What a killed run left behind.
  find "$cache" -maxdepth 1 -name "work.*" -mmin +1440 -exec rm -rf {} +
  for name in $names; do
    if ! complete "$name"; then
      # One fetches, a second run waits and then finds it complete. Taken per peer, so that two runs share the work.
      exec 9>"$cache/$name.lock"
      ! command -v flock >/dev/null || flock 9 || exit 1
      if ! complete "$name"; then
        rm -f "$cache/$name.stamp" "$cache/$name.log.reason"
        fetch "$name"
      fi
      exec 9>&-
    fi
    if complete "$name"; then
      echo "# $name: $(sed -n 2p "$cache/$name.stamp")"
    else
      lacking=$((lacking + 1))
      echo "# $name: not to be had: $(cat "$cache/$name.log.reason" 2>/dev/null || echo "see $cache/$name.log")"
    fi
  done
fi
for name in $names; do
  if complete "$name"; then print_variables "$name"; elif [ "$only_env" = yes ]; then lacking=$((lacking + 1)); fi
done
[ "$require" = no ] || [ "$lacking" = 0 ]
