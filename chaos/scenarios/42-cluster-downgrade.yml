title: "cluster: upgraded from a released version, and back within the downgrade window"
seed: 42
limit_s: 300
system: querier-1
cluster: {queriers: 2, scrapers: 1, released: true}
steps:
- start_cluster: {}
- load: {to: ["{distributor-1}", "{querier-1}", "{querier-2}"], timeout_ms: 12000}
- requests: {least: 50}
- exchange:
    to: today
    without:
    - answers: [querier-1, querier-2]
    between:
    - requests: {least: 20, most: 60}
- requests: {least: 100}
- features: {of: querier-1, are: supported}
- exchange:
    to: released
    without:
    - answers: [querier-1, querier-2]
    between:
    - requests: {least: 20, most: 60}
- requests: {least: 20}
- end_load: now
- reconcile: "{querier-1}"
- reconcile: "{querier-2}"
