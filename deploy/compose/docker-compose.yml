# A cluster of Narthex in three zones, with an S3 server, a node_exporter and two sample applications.
#
#   docker-compose -f deploy/compose/docker-compose.yml up -d      # or: docker compose …
#   curl 'localhost:9090/api/v1/query?query=up'
#
# README.md beside this file says more. Keys are those that docker-compose 1.29 and `docker compose` both know.

# The certificate of the nodes. NARTHEX_TLS may name a folder with tls.crt, tls.key and ca.crt of your own.
x-tls: &tls "${NARTHEX_TLS:-tls}:/etc/tls:ro"

x-node: &node
  image: ${NARTHEX_IMAGE:-narthex}
  restart: unless-stopped
  stop_grace_period: 60s
  depends_on:
    certificate: {condition: service_completed_successfully}
  healthcheck:
    test: ["CMD", "curl", "-fsS", "http://localhost:9090/-/healthy"]
    interval: 5s
    timeout: 3s
    retries: 12
    start_period: 30s

x-sample-health: &sample-health
  interval: 5s
  timeout: 3s
  retries: 12
  start_period: 30s

x-sample: &sample
  image: ${NARTHEX_SAMPLE_IMAGE:-narthex-sample}
  restart: unless-stopped

services:
  # Makes the certificate at the first start, and ends.
  certificate:
    image: ${NARTHEX_IMAGE:-narthex}
    entrypoint: ["sh", "/certificate.sh", "/etc/tls"]
    volumes:
    - ${NARTHEX_TLS:-tls}:/etc/tls
    - ../certificate.sh:/certificate.sh:ro

  ruler-1:
    <<: *node
    hostname: ruler-1
    command:
    - ruler
    - --cluster.name=compose
    - --cluster.node-id=ruler-1
    - --cluster.zone=z1
    - --cluster.control-plane=ruler-1:9095,ruler-2:9095,ruler-3:9095
    - --grpc.config.file=/etc/tls/grpc.yml
    - --storage.path=/data
    - --config.file=/etc/narthex/prometheus.yml
    - --web.external-url=http://localhost:9090
    volumes:
    - *tls
    - ruler-1:/data
    - ./prometheus.yml:/etc/narthex/prometheus.yml:ro
    - ./rules.yml:/etc/narthex/rules.yml:ro

  ruler-2:
    <<: *node
    hostname: ruler-2
    command:
    - ruler
    - --cluster.name=compose
    - --cluster.node-id=ruler-2
    - --cluster.zone=z2
    - --cluster.control-plane=ruler-1:9095,ruler-2:9095,ruler-3:9095
    - --grpc.config.file=/etc/tls/grpc.yml
    - --storage.path=/data
    - --config.file=/etc/narthex/prometheus.yml
    - --web.external-url=http://localhost:9090
    volumes:
    - *tls
    - ruler-2:/data
    - ./prometheus.yml:/etc/narthex/prometheus.yml:ro
    - ./rules.yml:/etc/narthex/rules.yml:ro

  ruler-3:
    <<: *node
    hostname: ruler-3
    command:
    - ruler
    - --cluster.name=compose
    - --cluster.node-id=ruler-3
    - --cluster.zone=z3
    - --cluster.control-plane=ruler-1:9095,ruler-2:9095,ruler-3:9095
    - --grpc.config.file=/etc/tls/grpc.yml
    - --storage.path=/data
    - --config.file=/etc/narthex/prometheus.yml
    - --web.external-url=http://localhost:9090
    volumes:
    - *tls
    - ruler-3:/data
    - ./prometheus.yml:/etc/narthex/prometheus.yml:ro
    - ./rules.yml:/etc/narthex/rules.yml:ro

  ingester-1:
    <<: *node
    hostname: ingester-1
    command:
    - ingester
    - --cluster.name=compose
    - --cluster.node-id=ingester-1
    - --cluster.zone=z1
    - --cluster.control-plane=ruler-1:9095,ruler-2:9095,ruler-3:9095,ingester-1:9095,ingester-2:9095,ingester-3:9095
    - --grpc.config.file=/etc/tls/grpc.yml
    - --storage.path=/data
    - --objstore.config-file=/etc/narthex/bucket.yml
    - --config.file=/etc/narthex/prometheus.yml
    volumes:
    - *tls
    - ingester-1:/data
    - ./bucket.yml:/etc/narthex/bucket.yml:ro
    - ./prometheus.yml:/etc/narthex/prometheus.yml:ro

  ingester-2:
    <<: *node
    hostname: ingester-2
    command:
    - ingester
    - --cluster.name=compose
    - --cluster.node-id=ingester-2
    - --cluster.zone=z2
    - --cluster.control-plane=ruler-1:9095,ruler-2:9095,ruler-3:9095,ingester-1:9095,ingester-2:9095,ingester-3:9095
    - --grpc.config.file=/etc/tls/grpc.yml
    - --storage.path=/data
    - --objstore.config-file=/etc/narthex/bucket.yml
    - --config.file=/etc/narthex/prometheus.yml
    volumes:
    - *tls
    - ingester-2:/data
    - ./bucket.yml:/etc/narthex/bucket.yml:ro
    - ./prometheus.yml:/etc/narthex/prometheus.yml:ro

  ingester-3:
    <<: *node
    hostname: ingester-3
    command:
    - ingester
    - --cluster.name=compose
    - --cluster.node-id=ingester-3
    - --cluster.zone=z3
    - --cluster.control-plane=ruler-1:9095,ruler-2:9095,ruler-3:9095,ingester-1:9095,ingester-2:9095,ingester-3:9095
    - --grpc.config.file=/etc/tls/grpc.yml
    - --storage.path=/data
    - --objstore.config-file=/etc/narthex/bucket.yml
    - --config.file=/etc/narthex/prometheus.yml
    volumes:
    - *tls
    - ingester-3:/data
    - ./bucket.yml:/etc/narthex/bucket.yml:ro
    - ./prometheus.yml:/etc/narthex/prometheus.yml:ro

  distributor-1:
    <<: *node
    hostname: distributor-1
    command:
    - distributor
    - --web.enable-otlp-receiver
    - --cluster.name=compose
    - --cluster.node-id=distributor-1
    - --cluster.zone=z1
    - --cluster.control-plane=ruler-1:9095,ruler-2:9095,ruler-3:9095,ingester-1:9095,ingester-2:9095,ingester-3:9095
    - --grpc.config.file=/etc/tls/grpc.yml
    - --storage.path=/data
    - --config.file=/etc/narthex/prometheus.yml
    volumes:
    - *tls
    - ./prometheus.yml:/etc/narthex/prometheus.yml:ro

  distributor-2:
    <<: *node
    hostname: distributor-2
    command:
    - distributor
    - --web.enable-otlp-receiver
    - --cluster.name=compose
    - --cluster.node-id=distributor-2
    - --cluster.zone=z2
    - --cluster.control-plane=ruler-1:9095,ruler-2:9095,ruler-3:9095,ingester-1:9095,ingester-2:9095,ingester-3:9095
    - --grpc.config.file=/etc/tls/grpc.yml
    - --storage.path=/data
    - --config.file=/etc/narthex/prometheus.yml
    volumes:
    - *tls
    - ./prometheus.yml:/etc/narthex/prometheus.yml:ro

  store-1:
    <<: *node
    hostname: store-1
    command:
    - store
    - --cluster.name=compose
    - --cluster.node-id=store-1
    - --cluster.zone=z1
    - --cluster.control-plane=ruler-1:9095,ruler-2:9095,ruler-3:9095,ingester-1:9095,ingester-2:9095,ingester-3:9095
    - --grpc.config.file=/etc/tls/grpc.yml
    - --storage.path=/data
    - --objstore.config-file=/etc/narthex/bucket.yml
    - --objstore.cache-size=10GiB
    volumes:
    - *tls
    - store-1:/data # the page cache and index headers
    - ./bucket.yml:/etc/narthex/bucket.yml:ro

  compactor-1:
    <<: *node
    hostname: compactor-1
    command:
    - compactor
    - --cluster.name=compose
    - --cluster.node-id=compactor-1
    - --cluster.zone=z1
    - --cluster.control-plane=ruler-1:9095,ruler-2:9095,ruler-3:9095,ingester-1:9095,ingester-2:9095,ingester-3:9095
    - --grpc.config.file=/etc/tls/grpc.yml
    - --storage.path=/data
    - --objstore.config-file=/etc/narthex/bucket.yml
    volumes:
    - *tls
    - compactor-1:/data
    - ./bucket.yml:/etc/narthex/bucket.yml:ro

  querier-1:
    <<: *node
    hostname: querier-1
    command:
    - querier
    - --web.enable-otlp-receiver
    - --cluster.name=compose
    - --cluster.node-id=querier-1
    - --cluster.zone=z1
    - --cluster.control-plane=ruler-1:9095,ruler-2:9095,ruler-3:9095,ingester-1:9095,ingester-2:9095,ingester-3:9095
    - --grpc.config.file=/etc/tls/grpc.yml
    - --storage.path=/data
    - --config.file=/etc/narthex/prometheus.yml
    volumes:
    - *tls
    - ./prometheus.yml:/etc/narthex/prometheus.yml:ro
    ports:
    - "9090:9090"

  querier-2:
    <<: *node
    hostname: querier-2
    command:
    - querier
    - --web.enable-otlp-receiver
    - --cluster.name=compose
    - --cluster.node-id=querier-2
    - --cluster.zone=z2
    - --cluster.control-plane=ruler-1:9095,ruler-2:9095,ruler-3:9095,ingester-1:9095,ingester-2:9095,ingester-3:9095
    - --grpc.config.file=/etc/tls/grpc.yml
    - --storage.path=/data
    - --config.file=/etc/narthex/prometheus.yml
    volumes:
    - *tls
    - ./prometheus.yml:/etc/narthex/prometheus.yml:ro
    ports:
    - "9091:9090"

  scraper-1:
    <<: *node
    hostname: scraper-1
    command:
    - scraper
    - --cluster.name=compose
    - --cluster.node-id=scraper-1
    - --cluster.zone=z1
    - --cluster.control-plane=ruler-1:9095,ruler-2:9095,ruler-3:9095,ingester-1:9095,ingester-2:9095,ingester-3:9095
    - --grpc.config.file=/etc/tls/grpc.yml
    - --storage.path=/data
    - --config.file=/etc/narthex/prometheus.yml
    volumes:
    - *tls
    - ./prometheus.yml:/etc/narthex/prometheus.yml:ro

  scraper-2:
    <<: *node
    hostname: scraper-2
    command:
    - scraper
    - --cluster.name=compose
    - --cluster.node-id=scraper-2
    - --cluster.zone=z2
    - --cluster.control-plane=ruler-1:9095,ruler-2:9095,ruler-3:9095,ingester-1:9095,ingester-2:9095,ingester-3:9095
    - --grpc.config.file=/etc/tls/grpc.yml
    - --storage.path=/data
    - --config.file=/etc/narthex/prometheus.yml
    volumes:
    - *tls
    - ./prometheus.yml:/etc/narthex/prometheus.yml:ro

  # A test server, which makes the bucket at each start. Objects live as long as the process: put a real one here, and in bucket.yml,
  # for data that is to stay.
  s3:
    <<: *sample
    command:
    - sh
    - -c
    - |
      curl -fsS --retry 30 --retry-connrefused -X PUT http://127.0.0.1:9000/narthex &
      exec python -m moto.server -H 0.0.0.0 -p 9000
    healthcheck:
      <<: *sample-health
      test: ["CMD", "curl", "-fsS", "-o", "/dev/null", "http://localhost:9000/narthex?list-type=2"]

  node-exporter:
    <<: *sample
    command: ["prometheus-node-exporter"]
    healthcheck:
      <<: *sample-health
      test: ["CMD", "curl", "-fsS", "-o", "/dev/null", "http://localhost:9100/metrics"]

  sample:
    <<: *sample
    command: ["python", "-m", "uvicorn", "app:app", "--host", "0.0.0.0", "--port", "8000"]
    healthcheck:
      <<: *sample-health
      test: ["CMD", "curl", "-fsS", "-o", "/dev/null", "http://localhost:8000/metrics"]

  # Is not scraped: it sends its metrics by OTLP.
  shop:
    <<: *sample
    command: ["python", "shop.py"]
    init: true
    environment:
      OTEL_SERVICE_NAME: shop
      OTEL_RESOURCE_ATTRIBUTES: service.instance.id=shop-1
      OTEL_EXPORTER_OTLP_METRICS_ENDPOINT: http://distributor-1:9090/api/v1/otlp/v1/metrics
      OTEL_METRIC_EXPORT_INTERVAL: "15000"

volumes:
  ruler-1: {}
  ruler-2: {}
  ruler-3: {}
  ingester-1: {}
  ingester-2: {}
  ingester-3: {}
  store-1: {}
  compactor-1: {}
  tls: {}
