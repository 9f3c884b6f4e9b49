title: bucket down, then kill -9 while ranges are closed into blocks
seed: 14
limit_s: 300
system: all
processes:
  all:
    program: narthex
    args:
    - all
    - --web.enable-remote-write-receiver
    - --config.file={folder}/config.yml
    - --storage.path={folder}/data
    - --web.listen-address={all}
    - --wal.sync=commit
    - --web.enable-lifecycle
    config: "storage:\n  tsdb:\n    out_of_order_time_window: 4y\n"
    ready: /-/ready
steps:
- start: all
# Four hours of samples, from twelve hours ago. The long window accepts them.
- load: {to: ["{all}"], series: 25, age_s: 43200, step_ms: 20000, requests: 720, pause_ms: 0}
- requests: {least: 200, most: 800}
- kill: all
- start: all
- end_load: bound
- reconcile: "{all}"
# With the default window, their ranges are due to be closed. Uploads fail until the bucket is back.
- bucket_down: "{all/}/data/bucket"
- configure: {process: all, config: "global: {}\n"}
- post: "{all}/-/reload"
- wait_ms: {least: 5000}
- reconcile: "{all}"
- bucket_up: "{all/}/data/bucket"
- repeat:
    times: 3
    steps:
    - wait_ms: {least: 100, most: 900}
    - kill: all
    - start: all
- closed: "{all/}/data/bucket"
- reconcile: "{all}"
- blocks: "{all/}/data/bucket"
- kill: all
- start: all
- reconcile: "{all}"
