title: its port drops everything for 5 s, then refuses for 2 s
seed: 13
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
- load: {to: ["{via all}"]}
- repeat:
    times: 2
    steps:
    - requests: {least: 100, most: 300}
    - stall: "{via all}"
    - wait_ms: {least: 5000}
    - pass: "{via all}"
    - requests: {least: 100, most: 300}
    - refuse: "{via all}"
    - wait_ms: {least: 2000}
    - pass: "{via all}"
- requests: {least: 100}
- end_load: now
- reconcile: "{all}"
