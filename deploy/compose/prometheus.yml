# What the cluster of docker-compose.yml scrapes and evaluates: itself, a node_exporter and the sample application.
global:
  scrape_interval: 15s
  scrape_timeout: 10s

rule_files: ["rules.yml"]

alerting:
  alertmanagers:
    - static_configs:
        - targets: ["alertmanager:9093"]

scrape_configs:
  - job_name: narthex
    static_configs:
      - targets:
          - ruler-1:9090
          - ruler-2:9090
          - ruler-3:9090
          - ingester-1:9090
          - ingester-2:9090
          - ingester-3:9090
          - store-1:9090
          - compactor-1:9090
    dns_sd_configs:
      - names: [distributor, querier, scraper]
        type: A
        port: 9090
        refresh_interval: 10s

  - job_name: node
    static_configs:
      - targets: ["node-exporter:9100"]

  - job_name: sample
    scrape_interval: 10s
    scrape_timeout: 4s
    static_configs:
      - targets: ["sample:8000"]
