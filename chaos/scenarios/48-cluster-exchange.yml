# Each ingester is exchanged for another machine, one after the other, while the cluster takes writes. The old ones are
# started again, as by a supervisor, and stay out of all groups.
title: "cluster: every ingester exchanged for another in turn"
seed: 48
limit_s: 180
system: querier-1
cluster: {spares: 3}
steps:
- start_cluster: {}
- load: {to: ["{distributor-1}"], timeout_ms: 12000}
- says: {page: "{querier-1}/api/v1/status/cluster", text: "\"enabled\":true,\"name\":\"learners\""}
- requests: {least: 100, most: 200}
- admin_ends: "drain ingester-1"
- ends: ingester-1
- requests: {least: 50, most: 100}
- admin_ends: "drain ingester-2"
- ends: ingester-2
- requests: {least: 50, most: 100}
- admin_ends: "drain ingester-3"
- ends: ingester-3
- requests: {least: 50, most: 100}
- launch: ingester-1
- launch: ingester-2
- launch: ingester-3
- says: {page: "{ingester-1}/-/ready", text: "is drained, and joins no group"}
- says: {page: "{ingester-2}/-/ready", text: "is drained, and joins no group"}
- says: {page: "{ingester-3}/-/ready", text: "is drained, and joins no group"}
- admin_refuses: {words: "drain ingester-4", text: "start an ingester there"}
- admin_refuses: {words: "drain ingester-4 --cancel", text: "nothing to cancel"}
- kill: ingester-1
- kill: ingester-2
- kill: ingester-3
- repaired: {}
- reconcile: "{querier-1}"
# The new ones are a group like any other.
- kill: ingester-5
- requests: {least: 50}
- end_load: now
- reconcile: "{querier-1}"
