title: "cluster: four groups are upgraded from a released version, node by node in any order"
seed: 49
limit_s: 600
system: querier-1
cluster: {ingesters: 12, queriers: 2, released: true}
steps:
- start_cluster: {}
- load: {to: ["{distributor-1}", "{querier-1}", "{querier-2}"], timeout_ms: 12000}
- requests: {least: 50}
- exchange:
    to: today
    without:
    - answers: [querier-1, querier-2]
    between:
    - answers: [querier-2, querier-1]
    - requests: {least: 20, most: 60}
- end_load: now
- reconcile: "{querier-1}"
- reconcile: "{querier-2}"
