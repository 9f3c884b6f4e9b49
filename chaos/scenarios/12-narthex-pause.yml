title: SIGSTOP for 10 s, twice
seed: 12
limit_s: 120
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
    config: "global: {}\n"
    ready: /-/ready
steps:
- start: all
- load: {to: ["{all}"]}
- repeat:
    times: 2
    steps:
    - requests: {least: 200, most: 400}
    - pause: all
    - wait_ms: {least: 10000}
    - resume: all
- requests: {least: 200}
- end_load: now
- reconcile: "{all}"
