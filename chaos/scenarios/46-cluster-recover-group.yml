# Two of three disks are lost for good. An operator lets the group continue from the third.
title: "cluster: two disks lost for good, and the group continues from the third"
seed: 46
limit_s: 180
expect: warned
system: querier-1
cluster: {}
steps:
- start_cluster: {}
- load: {to: ["{distributor-1}"], timeout_ms: 12000}
- says: {page: "{querier-1}/api/v1/status/cluster", text: "\"enabled\":true,\"name\":\"member-replacement\""}
- requests: {least: 100, most: 200}
- admin_refuses: {words: "recover-group ingester-3", text: "has a majority of its members"}
# From here on, only two disks have the acknowledged samples.
- kill: ingester-3
- requests: {least: 100, most: 200}
# It would repeat the unanswered requests to the third ingester.
- kill: distributor-1
- kill: ingester-1
- kill: ingester-2
- wipe: "{ingester-1/}/data"
- wipe: "{ingester-2/}/data"
- start: ingester-3
- launch: ingester-1
- launch: ingester-2
- says: {page: "{ruler-1}/-/ready", text: "degraded: ingester-1"}
- says: {page: "{ruler-1}/-/ready", text: "degraded: ingester-2"}
- admin_ends: "recover-group ingester-3"
- start: distributor-1
- requests: {least: 100}
- repaired: {}
- reconcile: "{querier-1}"
# The two new members have everything that the third had.
- kill: ingester-3
- requests: {least: 50}
- end_load: now
- reconcile: "{querier-1}"
