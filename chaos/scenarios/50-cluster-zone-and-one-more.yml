# Group 0 loses its quorum and fails over. Afterwards two groups hold the same series, and their blocks are merged.
title: "cluster: a zone and one more ingester killed, then the blocks of both groups are merged"
seed: 50
limit_s: 600
system: querier-1
cluster:
  ingesters: 6
  compactors: 1
  config: "storage:\n  tsdb:\n    out_of_order_time_window: 4y\n"
  ingester_args: ["--web.enable-lifecycle"]
steps:
- start_cluster: {}
- says: {page: "{querier-1}/api/v1/status/cluster", text: "\"enabled\":true,\"name\":\"group-failover\""}
# Samples from 52 hours ago. Blocks are merged 30 hours after the end of their 8 hours.
- load: {to: ["{distributor-1}"], timeout_ms: 12000, series: 25, age_s: 187200, step_ms: 10000, pause_ms: 150}
- requests: {least: 50, most: 100}
- kill: ruler-3
- kill: ingester-3
- kill: ingester-6
- kill: ingester-2
- says: {page: "{querier-1}/-/ready", text: "has failed over"}
- requests: {least: 200}
- start: ruler-3
- start: ingester-2
- start: ingester-3
- start: ingester-6
- repaired: {}
- says: {page: "{distributor-1}/api/v1/status/cluster", text: "\"failover\":null"}
- requests: {least: 100}
- end_load: now
- reconcile: "{querier-1}"
- configure: {process: ingester-1, config: "global: {}\n"}
- configure: {process: ingester-2, config: "global: {}\n"}
- configure: {process: ingester-3, config: "global: {}\n"}
- configure: {process: ingester-4, config: "global: {}\n"}
- configure: {process: ingester-5, config: "global: {}\n"}
- configure: {process: ingester-6, config: "global: {}\n"}
- post: "{ingester-1}/-/reload"
- post: "{ingester-2}/-/reload"
- post: "{ingester-3}/-/reload"
- post: "{ingester-4}/-/reload"
- post: "{ingester-5}/-/reload"
- post: "{ingester-6}/-/reload"
- closed: "{bucket/}"
- reconcile: "{querier-1}"
- merged: "{bucket/}"
- reconcile: "{querier-1}"
- blocks: "{bucket/}"
