#!/usr/bin/env bash
# Prints the bill of materials of an archive of tools/release/archive.sh, in CycloneDX' JSON: the crates and the distribution's static
# libraries that its licences list, and the packages of the web page. Run it in a checkout of the same version. Needs jq.
#
#   tools/release/sbom.sh ARCHIVE
set -euo pipefail
archive=${1:?give an archive}
name=$(basename "$archive" .tar.gz)
version=${name#narthex-}
tar -xzOf "$archive" "$name/share/doc/narthex/third-party-licenses" |
  jq --raw-input --slurp --arg version "${version%.*}" --slurpfile lock "$(dirname "$0")/../../ui/package-lock.json" '
    def library($type; $name; $version): {
      type: "library", name: $name, version: $version,
      purl: "pkg:\($type)/\($name | sub("^@"; "%40"))@\($version | @uri)"
    };
    # Old crates write "MIT/Apache-2.0".
    def licensed($text): if ($text // "") == "" then . else .licenses = [{expression: ($text | gsub(" */ *"; " OR "))}] end;

    split("\n================\nThe following text belongs to:\n") as $parts
    | [$parts[0] | split("\n")[] | capture("^(?<name>\\S+) v(?<version>[0-9]\\S*).* \\[(?<license>.*)\\]$")
        | . as $crate | library("cargo"; .name; .version) | licensed($crate.license)] as $crates
    # Only the versions of crates begin with a "v".
    | [$parts[1:][] | split("\n\n")[0] | split("\n")[] | capture("^  (?<name>\\S+) (?<version>[0-9]\\S*)$")
        | library("deb/debian"; .name; .version)] as $libraries
    | [$lock[0].packages | to_entries[] | select(.key != "" and (.value.dev | not))
        | . as $package | library("npm"; .key | sub(".*node_modules/"; ""); .value.version) | licensed($package.value.license)] as $page
    | if $crates == [] then error("the licences of the archive list no crates") else . end
    | {
        bomFormat: "CycloneDX", specVersion: "1.5", version: 1,
        metadata: {component: {type: "application", name: "narthex", version: $version}},
        components: ($crates + $libraries + $page | unique_by(.purl))
      }'
