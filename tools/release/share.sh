#!/usr/bin/env bash
# Writes what the Debian package and the archives have beside the program: licences, changelog, manual, man pages and
# shell completions, in the layout of /usr/share.
#
#   tools/release/share.sh PATH-TO-NARTHEX FOLDER
set -euo pipefail
program=$1
share=$2
checkout=$(dirname "$0")/../..
mkdir -p "$share"/{doc/narthex,bash-completion/completions,zsh/vendor-completions,fish/vendor_completions.d}
cp "$checkout/LICENSE" "$share/doc/narthex/copyright"
# Alerts name their runbooks as docs/runbooks.md#…, and the runbooks link to the other pages.
cp -R "$checkout/CHANGELOG.md" "$checkout/docs" "$share/doc/narthex/"
"$checkout/tools/release/licenses.sh" >"$share/doc/narthex/third-party-licenses"
"$program" tool completions bash >"$share/bash-completion/completions/narthex"
"$program" tool completions zsh >"$share/zsh/vendor-completions/_narthex"
"$program" tool completions fish >"$share/fish/vendor_completions.d/narthex.fish"
"$program" tool man-pages "$share/man/man1"
gzip -9n "$share"/man/man1/*.1
chmod -R u=rwX,go=rX "$share"
