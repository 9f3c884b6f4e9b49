title: kill -9 eight times, --wal.sync=interval
seed: 11
limit_s: 180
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
    - --wal.sync=interval
    config: "global: {}\n"
    ready: /-/ready
steps:
- start: all
- load: {to: ["{all}"]}
- repeat:
    times: 8
    steps:
    - requests: {least: 100, most: 600}
    - kill: all
    # Kill it again during or just after the replay.
    - launch: all
    - wait_ms: {least: 0, most: 400}
    - kill: all
    - start: all
- requests: {least: 100}
- end_load: now
- reconcile: "{all}"
- kill: all
- start: all
- reconcile: "{all}"
