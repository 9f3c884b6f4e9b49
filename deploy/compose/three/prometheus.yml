# All three nodes read this file. After a change: docker compose kill -s HUP a b c
global:
  scrape_interval: 15s

rule_files: ["../rules.yml"]

scrape_configs:
  - job_name: narthex
    static_configs:
      - targets: ["a:9090", "b:9090", "c:9090"]
