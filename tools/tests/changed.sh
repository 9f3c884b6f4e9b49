#!/usr/bin/env bash
# Prints, as arguments of cargo, the crates with changes since BASE and all crates that use them. Changes that are not
# committed count too.
#
#   tools/tests/changed.sh [BASE]    default: main
set -euo pipefail
cd "$(dirname "$0")/../.."
base=$(git merge-base "${1:-main}" HEAD)

crate_of() {
  local folder=$1
  while [ "$folder" != . ]; do
    folder=$(dirname "$folder")
    [ ! -f "$folder/Cargo.toml" ] || break
  done
  case $folder:$1 in
    .:*Cargo.* | .:.config/* | tests/features:*) echo --workspace ;;
    .:ui/dist/*) echo web-ui ;;
    fuzz:*) echo corpus ;;
    # The tests of the program check documents and what is in deploy/.
    .:*.md | .:deploy/* | .:tools/*) echo narthex ;;
    .:*) ;;
    *) sed -n '/^name = /{s/.*"\(.*\)"/\1/p;q;}' "$folder/Cargo.toml" ;;
  esac
}

# The crates that include files from the same folder outside of the crates.
including() {
  local source
  case $1 in deploy/* | docs/* | fuzz/*) ;; *) return ;; esac
  for source in $(git grep -lE "include_(str|bytes)!.*/${1%%/*}/" -- '*.rs'); do crate_of "$source"; done
}

changed=$({ git diff -z --name-only --no-renames "$base" && git ls-files -z --others --exclude-standard; } |
  while read -r -d '' file; do crate_of "$file"; including "$file"; done | sort -u)
[ -n "$changed" ] || exit 0
case $changed in *--workspace*) echo --workspace && exit ;; esac

# shellcheck disable=SC2046,SC2086  # lists of words
users=$(cargo tree --quiet --workspace --prefix none --format '{p}' $(printf -- '--invert=%s ' $changed) | cut -d ' ' -f 1)
# These run the program without depending on its crate.
! grep -qx narthex <<<"$users" || users="$users e2e chaos"
# shellcheck disable=SC2086
printf -- '-p %s\n' $users | sort -u | paste -sd ' ' -
