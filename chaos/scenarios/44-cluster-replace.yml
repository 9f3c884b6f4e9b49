# A member loses its disk, and another is lost for good. Each is replaced before the next loss. At the end, both new members
# answer without the last of the old ones.
title: "cluster: a disk and an ingester lost in turn, each replaced"
seed: 43
limit_s: 240
system: querier-1
cluster: {spares: 1, ruler_args: ["--cluster.replace-after=10s"]}
steps:
- start_cluster: {}
- load: {to: ["{distributor-1}"], timeout_ms: 12000}
- says: {page: "{querier-1}/api/v1/status/cluster", text: "\"enabled\":true,\"name\":\"learners\""}
- requests: {least: 100, most: 300}
# It comes back with an empty disk and takes its own place.
- kill: ingester-2
- wipe: "{ingester-2/}/data"
- requests: {least: 30, most: 100}
- start: ingester-2
- says: {page: "{ingester-2}/-/ready", text: "\nrepaired\n"}
- requests: {least: 30}
# The spare in its zone takes its place.
- kill: ingester-1
- says: {page: "{ingester-4}/-/ready", text: "\nrepaired\n"}
- requests: {least: 50, most: 200}
- repaired: {}
- reconcile: "{querier-1}"
- kill: ingester-3
- requests: {least: 50}
- end_load: now
- reconcile: "{querier-1}"
# The lost one comes back and finds that it is not needed.
- launch: ingester-1
- wait_ms: {least: 1000}
- reconcile: "{querier-1}"
