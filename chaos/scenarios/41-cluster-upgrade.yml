title: "cluster: upgraded from a released version, node by node in any order"
seed: 41
limit_s: 300
system: querier-1
cluster: {queriers: 2, scrapers: 1, released: true, upgraded_ruler_args: ["--cluster.downgrade-window=0s"]}
steps:
- start_cluster: {}
- features: {of: querier-1, are: recorded}
- load: {to: ["{distributor-1}", "{querier-1}", "{querier-2}"], timeout_ms: 12000}
- requests: {least: 50}
- exchange:
    to: today
    without:
    - answers: [querier-1, querier-2]
    between:
    - answers: [querier-2, querier-1]
    - requests: {least: 20, most: 60}
    # No feature is enabled that released nodes do not know.
    - features: {of: querier-1, are: only_released}
- requests: {least: 20}
# When all nodes are upgraded, the rulers enable the new features.
- features: {of: querier-1, are: enabled}
- features: {of: distributor-1, are: enabled}
- end_load: now
- reconcile: "{querier-1}"
- reconcile: "{querier-2}"
