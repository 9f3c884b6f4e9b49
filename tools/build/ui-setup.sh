#!/usr/bin/env bash
# Installs what the page in ui/ is built and tested with: its node modules, and Debian's Chromium with --browser. Quick when nothing is
# to be done. Without Node, or without a browser that can be installed, it says so and exits with 3: `make` then skips what needs it,
# except in CI.
set -euo pipefail
cd "$(dirname "$0")/../../ui"

missing() {
  echo "$1" >&2
  if [ -n "${CI:-}" ]; then exit 1; else exit 3; fi
}

command -v npm >/dev/null || missing "Node.js and npm are missing (https://nodejs.org, version 26 or newer): the page is neither checked nor tested."

# npm leaves a copy of the lock file's content in node_modules; a newer lock file means other modules.
if [ ! -e node_modules/.package-lock.json ] || [ package-lock.json -nt node_modules/.package-lock.json ]; then
  npm ci --no-audit --no-fund --loglevel=error
  touch node_modules/.package-lock.json
fi

if [ "${1:-}" = --browser ] && [ -z "${CHROMIUM:-}" ] && ! command -v chromium-headless-shell >/dev/null; then
  if command -v apt-get >/dev/null && { [ "$(id -u)" -eq 0 ] || [ -n "${CI:-}" ]; }; then
    sudo=""
    if [ "$(id -u)" -ne 0 ]; then sudo="sudo"; fi
    echo "installing Debian packages: chromium-headless-shell"
    export DEBIAN_FRONTEND=noninteractive
    $sudo apt-get install -y -qq --no-install-recommends chromium-headless-shell >/dev/null 2>&1 ||
      { $sudo apt-get update -qq && $sudo apt-get install -y -qq --no-install-recommends chromium-headless-shell >/dev/null; }
  else
    missing "Chromium is missing: install Debian's package chromium-headless-shell, or name a browser in CHROMIUM. The page is not tested."
  fi
fi
