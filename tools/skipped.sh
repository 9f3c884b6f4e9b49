#!/usr/bin/env bash
# Sums up the tests that could not run. Each has left a line "PACKAGE TEST<tab>WHAT IT NEEDS" (tests/harness/src/skip.rs).
#
#   tools/skipped.sh FILE           their number, and their names by reason
#   tools/skipped.sh --judge FILE   exits 1 if a test was skipped that has to run in CI
set -euo pipefail

# The tests that CI may skip where it lacks their program: Debian 12 has no Prometheus 3, Thanos, Azurite or the proxies.
excused='
bucket tests::clouds::azurite_satisfies_the_contract
e2e agent::scraped_series_with_types_and_zeros_are_those_of_prometheus
e2e otlp::the_sdk_gives_the_same_series_as_in_prometheus
e2e agree::prometheus_3_gives_the_same_answers_at_the_edges_of_windows
e2e differential::starts::start_timestamps_give_the_same_results_as_in_prometheus
e2e errors::errors_and_warnings_are_those_of_prometheus
e2e foreign_buckets::answers_over_a_bucket_that_thanos_compacts_equal_those_of_its_store_gateway
e2e global_view::a_thanos_querier_reads_narthex_by_store_api_and_through_a_sidecar
e2e global_view::narthex_over_a_pair_with_sidecars_equals_one_prometheus_with_all_data
e2e global_view::prometheus_and_narthex_read_each_other_by_remote_read
e2e history::thanos_finds_no_fault_in_blocks_of_all_lengths
e2e migration::at_each_step_of_the_guide_answers_are_true_or_warn_and_no_alert_resolves
e2e parquet::the_compactor_of_thanos_deletes_no_parquet_block
e2e proxies::behind_oauth2_proxy_a_user_gets_the_tenant_of_a_claim_and_nothing_without_one
e2e proxies::behind_prom_label_proxy_a_team_sees_only_its_own_series
'

summarize() {
  local count
  count=$(cut -f 1 "$1" | sort -u | wc -l)
  echo "Skipped tests, in whole or in part: $((count))"
  sort -u -t $'\t' -k 2 -k 1,1 "$1" | awk -F '\t' '$2 != reason { reason = $2; print "  These need " reason ":" } { print "    " $1 }'
}

lacks_program() {
  local variable
  for variable in NARTHEX_AZURITE NARTHEX_PROMETHEUS NARTHEX_THANOS NARTHEX_LABEL_PROXY NARTHEX_OAUTH2_PROXY; do
    [[ $1 != *$variable* ]] || [ -n "${!variable:-}" ] || return 0
  done
  return 1
}

# Data from outside the repository excuses a test only if its variable is unset. CI may lack root and loop devices.
judge() {
  local test reason status=0
  while IFS=$'\t' read -r test reason; do
    case $reason in
      *"a loop device"* | root) continue ;;
      *NARTHEX_CONFORMANCE*) [ -n "${NARTHEX_CONFORMANCE:-}" ] || continue ;;
      *NARTHEX_RELEASED*) [ -n "${NARTHEX_RELEASED:-}" ] || continue ;;
      *NARTHEX_AZURITE* | *NARTHEX_PROMETHEUS* | *NARTHEX_THANOS* | *NARTHEX_LABEL_PROXY* | *NARTHEX_OAUTH2_PROXY*)
        if lacks_program "$reason" && grep -qxF "$test" <<<"$excused"; then continue; fi ;;
    esac
    echo "$test must run in CI, but needs $reason" >&2
    status=1
  done < <(sort -u "$1")
  return $status
}

if [ "${1:-}" = --judge ]; then action=judge && shift; else action=summarize; fi
[ -r "${1:-}" ] || { echo "usage: tools/skipped.sh [--judge] FILE, with the file of a run of make test" >&2; exit 2; }
"$action" "$1"
