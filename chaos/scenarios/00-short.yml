title: kill -9 twice, short
seed: 1
limit_s: 60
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
- load: {to: ["{all}"], connections: 3, series: 20}
- repeat:
    times: 2
    steps:
    - requests: {least: 30, most: 120}
    - kill: all
    - start: all
- requests: {least: 30}
- end_load: now
- reconcile: "{all}"
- kill: all
- start: all
- reconcile: "{all}"
