# A cluster of Narthex in three zones, with an S3 server, an Alertmanager and applications to monitor.
#
#   docker compose up -d                      # the first time, it builds two images
#   NARTHEX_PROFILE=quick docker compose up -d   # builds a slower binary in less time, for trials
#   curl 'localhost:9090/api/v1/query?query=up'
#   docker compose --profile grafana up -d    # adds a Grafana
#   docker compose --profile canary up -d     # checks all the time that no sample is lost
#
# README.md beside this file says more. Keys are those that docker-compose 1.29 and `docker compose` both know.

x-flags:
- &flags "@/etc/narthex/node.flags"
- &rulers --cluster.control-plane=ruler-1:9095,ruler-2:9095,ruler-3:9095
# Other nodes name the ingesters too, so that they can start while no ruler answers.
- &peers --cluster.control-plane=ruler-1:9095,ruler-2:9095,ruler-3:9095,ingester-1:9095,ingester-2:9095,ingester-3:9095
- &config --config.file=/etc/narthex/prometheus.yml
- &bucket --objstore.config-file=/etc/narthex/bucket.yml
- &otlp --web.enable-otlp-receiver
# Where the links in alerts lead.
- &links --web.external-url=http://localhost:9090

x-volumes:
# NARTHEX_TLS may name a folder with tls.crt, tls.key and ca.crt of your own.
- &tls "${NARTHEX_TLS:-tls}:/etc/tls:ro"
- &files ".:/etc/narthex:ro"

x-health: &health
  interval: 10s
  timeout: 10s
  retries: 12
  start_period: 30s

x-narthex: &narthex
  image: ${NARTHEX_IMAGE:-narthex}
  pull_policy: never

x-node: &node
  <<: *narthex
  restart: unless-stopped
  stop_grace_period: 60s
  volumes: [*tls, *files]
  depends_on:
    certificate: {condition: service_completed_successfully}
    s3: {condition: service_healthy}
    s3-port: {condition: service_started}
  healthcheck:
    <<: *health
    test: [CMD, curl, -fsS, "http://localhost:9090/-/healthy"]

# Roles without a volume take the host name of their container, so that `--scale` works.
x-scalable: &scalable
  <<: *node
  entrypoint: [sh, -c, 'exec /bin/prometheus "$$@" --cluster.node-id="$$(uname -n)"', sh]

x-sample: &sample
  image: ${NARTHEX_SAMPLE_IMAGE:-narthex-sample}
  pull_policy: never
  restart: unless-stopped

services:
  # Builds the image of the nodes. Makes their certificate at the first start, and ends.
  certificate:
    <<: *narthex
    build: {context: ../.., dockerfile: deploy/Dockerfile, args: &build-args {PROFILE: "${NARTHEX_PROFILE:-release}"}}
    command: [tool, certificate, /etc/tls]
    volumes: ["${NARTHEX_TLS:-tls}:/etc/tls"]

  ruler-1:
    <<: *node
    hostname: ruler-1
    command: [ruler, --cluster.node-id=ruler-1, --cluster.zone=z1, *flags, *rulers, *config, *links]
    volumes: [*tls, *files, "ruler-1:/data"]
  ruler-2:
    <<: *node
    hostname: ruler-2
    command: [ruler, --cluster.node-id=ruler-2, --cluster.zone=z2, *flags, *rulers, *config, *links]
    volumes: [*tls, *files, "ruler-2:/data"]
  ruler-3:
    <<: *node
    hostname: ruler-3
    command: [ruler, --cluster.node-id=ruler-3, --cluster.zone=z3, *flags, *rulers, *config, *links]
    volumes: [*tls, *files, "ruler-3:/data"]

  ingester-1:
    <<: *node
    hostname: ingester-1
    command: [ingester, --cluster.node-id=ingester-1, --cluster.zone=z1, *flags, *peers, *config, *bucket]
    volumes: [*tls, *files, "ingester-1:/data"]
  ingester-2:
    <<: *node
    hostname: ingester-2
    command: [ingester, --cluster.node-id=ingester-2, --cluster.zone=z2, *flags, *peers, *config, *bucket]
    volumes: [*tls, *files, "ingester-2:/data"]
  ingester-3:
    <<: *node
    hostname: ingester-3
    command: [ingester, --cluster.node-id=ingester-3, --cluster.zone=z3, *flags, *peers, *config, *bucket]
    volumes: [*tls, *files, "ingester-3:/data"]

  # DNS lists all copies of a role under its alias.
  distributor-1:
    <<: *scalable
    command: [distributor, --cluster.zone=z1, *flags, *peers, *config, *otlp]
    networks: {default: {aliases: [distributor]}}
  distributor-2:
    <<: *scalable
    command: [distributor, --cluster.zone=z2, *flags, *peers, *config, *otlp]
    networks: {default: {aliases: [distributor]}}

  store-1:
    <<: *node
    hostname: store-1
    command: [store, --cluster.node-id=store-1, --cluster.zone=z1, *flags, *peers, *bucket]
    volumes: [*tls, *files, "store-1:/data"]

  compactor-1:
    <<: *node
    hostname: compactor-1
    command: [compactor, --cluster.node-id=compactor-1, --cluster.zone=z1, *flags, *peers, *bucket]
    volumes: [*tls, *files, "compactor-1:/data"]

  querier-1:
    <<: *scalable
    command: [querier, --cluster.zone=z1, *flags, *peers, *config, *otlp]
    networks: {default: {aliases: [querier]}}
  querier-2:
    <<: *scalable
    command: [querier, --cluster.zone=z2, *flags, *peers, *config, *otlp]
    networks: {default: {aliases: [querier]}}

  scraper-1:
    <<: *scalable
    command: [scraper, --cluster.zone=z1, *flags, *peers, *config]
    networks: {default: {aliases: [scraper]}}
  scraper-2:
    <<: *scalable
    command: [scraper, --cluster.zone=z2, *flags, *peers, *config]
    networks: {default: {aliases: [scraper]}}

  haproxy:
    image: haproxy:3.2
    restart: unless-stopped
    command: [haproxy, -db, -f, /etc/narthex/haproxy.cfg]
    volumes: [*files]
    ports: ["127.0.0.1:9090:9090", "127.0.0.1:9091:9090"]
    # At an upgrade, the queriers have to give up these ports first.
    depends_on: [querier-1, querier-2]

  # SeaweedFS, with the credentials of bucket.yml. Only its S3 port asks for credentials, and its gRPC port, which can add
  # some, always listens on the same address. So it has no network, and `s3-port` passes requests to its socket.
  s3:
    image: chrislusf/seaweedfs:4.18
    restart: unless-stopped
    stop_grace_period: 60s
    network_mode: none
    entrypoint: [weed, server]
    command:
    - -dir=/data
    - -ip=127.0.0.1
    - -s3
    - -s3.localSocket=/run/s3/socket
    - -s3.port=9000
    - -s3.port.iceberg=0
    # As many files of 256 MB as the disk has room for.
    - -master.volumeSizeLimitMB=256
    - -volume.max=0
    - -volume.preStopSeconds=0
    - -master.telemetry=false
    environment:
      AWS_ACCESS_KEY_ID: narthex
      AWS_SECRET_ACCESS_KEY: narthex-secret
    volumes: ["s3:/data", "s3-socket:/run/s3"]
    healthcheck:
      <<: *health
      # Creates the bucket if it is missing.
      test: >-
        wget -qO /dev/null http://127.0.0.1:9000/healthz &&
        { wget -qO /dev/null http://127.0.0.1:8888/buckets/narthex/ ||
        echo s3.bucket.create -name narthex | weed shell -master=127.0.0.1:9333; }

  s3-port:
    <<: *narthex
    restart: unless-stopped
    entrypoint: [socat, "TCP-LISTEN:9000,fork,reuseaddr,backlog=128", "UNIX-CONNECT:/run/s3/socket"]
    volumes: ["s3-socket:/run/s3"]
    networks: {default: {aliases: [s3]}}
    depends_on: [certificate]

  alertmanager:
    image: prom/alertmanager:v0.28.1
    restart: unless-stopped
    command:
    - --config.file=/etc/alertmanager/alertmanager.yml
    - --storage.path=/alertmanager
    - --web.external-url=http://localhost:9093
    - --cluster.listen-address=
    volumes:
    - ./alertmanager.yml:/etc/alertmanager/alertmanager.yml:ro
    - alertmanager:/alertmanager
    ports: ["127.0.0.1:9093:9093"]

  grafana:
    profiles: [grafana]
    image: grafana/grafana:12.1.0
    restart: unless-stopped
    volumes:
    - ./grafana/datasources.yml:/etc/grafana/provisioning/datasources/narthex.yml:ro
    - ./grafana/dashboards.yml:/etc/grafana/provisioning/dashboards/narthex.yml:ro
    - ../mixin/dashboards:/etc/narthex/dashboards:ro
    - grafana:/var/lib/grafana
    ports: ["127.0.0.1:3000:3000"]

  canary:
    <<: *narthex
    profiles: [canary]
    restart: unless-stopped
    stop_grace_period: 60s
    user: "65534"
    command: [tool, canary, "--url=http://haproxy:9090", --grace=0s, "--web.listen-address=:9090"]
    # The job `narthex` finds it under this name. A name of its own would not resolve without the profile.
    networks: {default: {aliases: [scraper]}}
    depends_on: [haproxy]

  # Builds the image that the next two services wait for.
  sample:
    <<: *sample
    # With other arguments, the classic builder would compile Narthex again for this image.
    build: {context: ../.., dockerfile: deploy/Dockerfile, target: sample, args: *build-args}
    command: [python, -m, uvicorn, "app:app", --host=0.0.0.0, --port=8000]
    healthcheck:
      <<: *health
      test: [CMD, curl, -fsSo, /dev/null, "http://localhost:8000/metrics"]

  node-exporter:
    <<: *sample
    depends_on: [sample]
    command: [prometheus-node-exporter]
    healthcheck:
      <<: *health
      test: [CMD, curl, -fsSo, /dev/null, "http://localhost:9100/metrics"]

  # Is not scraped: it sends its metrics by OTLP.
  shop:
    <<: *sample
    depends_on: [sample]
    command: [python, shop.py]
    init: true
    environment:
      OTEL_SERVICE_NAME: shop
      OTEL_RESOURCE_ATTRIBUTES: service.instance.id=shop-1
      OTEL_EXPORTER_OTLP_METRICS_ENDPOINT: http://haproxy:9090/api/v1/otlp/v1/metrics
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
  s3: {}
  s3-socket: {}
  alertmanager: {}
  grafana: {}
