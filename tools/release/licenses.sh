#!/usr/bin/env bash
# Prints the licences of all code that is linked into the program: crates with the C and C++ that they bundle, and the static
# libraries of the distribution that tools/build/rocksdb.sh has chosen. Equal texts are printed once. tools/release/sbom.sh reads
# this format.
set -euo pipefail
cd "$(dirname "$0")/../.."
registry=${CARGO_HOME:-$HOME/.cargo}/registry/src
libraries=${XDG_CACHE_HOME:-$HOME/.cache}/narthex-libraries/static
crates=$(cargo tree --locked --quiet -p narthex --edges normal,no-proc-macro --prefix none --format '{p} [{l}]' |
  grep ' v[0-9]' | grep -v ' (/' | sed 's/ (\*)$//' | sort -u)

# Prints a line "OWNER<tab>FILE" for each licence file.
files() {
  local name version folder archive package
  while read -r name version _; do
    folder=$(printf '%s\n' "$registry"/*/"$name-${version#v}" | head -n 1)
    [ -d "$folder" ] || { echo "the source of $name $version is not in $registry" >&2; return 1; }
    find "$folder" -maxdepth 2 -type f \( -iname 'licen[cs]e*' -o -iname 'copying*' -o -iname 'copyright*' -o -iname 'notice*' \
      -o -iname 'unlicense*' \) ! -name '*.rs' | sort | sed "s|^|$name $version	|"
  done <<<"$crates"
  command -v dpkg-query >/dev/null || return 0
  { grep -Ihso '/usr/[^ ]*\.a\b' "$libraries"/*.so || true; } | while read -r archive; do
    package=$(dpkg-query -S "$(realpath "$archive")" | cut -d : -f 1)
    if [ -r "/usr/share/doc/$package/copyright" ]; then
      printf '%s\t%s\n' "$package $(dpkg-query -W -f '${Version}\n' "$package" | head -n 1)" "/usr/share/doc/$package/copyright"
    else
      echo "warning: /usr/share/doc/$package/copyright is missing, so its licence is left out" >&2
    fi
  done
}

cat <<TEXT
Narthex contains the standard library of Rust (MIT OR Apache-2.0) and these crates. The licences of the packages in its web
page are part of that page, under Status.

$crates
TEXT
files | awk -F '\t' '
  {
    text = ""
    while ((getline line <$2) > 0) text = text line "\n"
    close($2)
    if (!(text in number)) texts[number[text] = ++count] = text
    owners[number[text]] = owners[number[text]] "  " $1 "\n"
  }
  END { for (n = 1; n <= count; n++) printf "\n================\nThe following text belongs to:\n%s\n%s", owners[n], texts[n] }'
