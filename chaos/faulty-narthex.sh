#!/usr/bin/env bash
# A `narthex` that breaks promises, for `chaos-random --program`. It shows that the checkers can fail in a real run.
# PROGRAM is the real one, as an absolute path. BREAK lists faults, see README.md. A node starts in the folder of its run.
set -eu
role=$1
arguments=("$@")

# Replaces the value of a flag, or adds the flag.
set_flag() {
  local argument kept=()
  for argument in "${arguments[@]}"; do [[ $argument == "${1%%=*}="* ]] || kept+=("$argument"); done
  arguments=("${kept[@]}" "$1")
}

# An earlier version may lack some flags of queries.
if [[ $role == querier ]]; then
  help=$("$PROGRAM" querier --help) arguments=()
  for argument in "$@"; do [[ $argument == --query.* && $help != *"${argument%%=*}"* ]] || arguments+=("$argument"); done
fi

for fault in $BREAK; do
  case $fault:$role in
    short-retention:compactor) set_flag --storage.tsdb.retention.time=2d ;;
    long-retention:compactor) set_flag --storage.tsdb.retention.time=30d ;;
    lookback:querier) set_flag --query.lookback-delta=100ms ;;
    no-limit:querier) set_flag --query.max-samples=50000000 ;;
    lose-samples:querier)
      address=$(printf '%s\n' "$@" | sed -n 's/^--web.listen-address=//p')
      while sleep 5 && kill -0 $$ 2>/dev/null; do
        curl -s --noproxy '*' -H 'X-Scope-OrgID: anonymous' -d 'match[]=chaos_late' "http://$address/api/v1/admin/tsdb/delete_series" || true
      done &
      ;;
    scrapes-need-rulers:scraper)
      cp prometheus.yml scraper.yml
      set_flag --config.file=scraper.yml
      ;;
    scrapes-need-rulers:ruler)
      (tail --pid=$$ -f /dev/null && echo '{}' >scraper.yml) &
      ;;
  esac
done
exec "$PROGRAM" "${arguments[@]}"
