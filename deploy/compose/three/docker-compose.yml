# Three all-in-one nodes of Narthex, and SeaweedFS as their object store.
#
#   docker compose up -d                      # the first time, it builds the image
#   curl 'localhost:9090/api/v1/query?query=up'
#
# The ports 9090, 9091 and 9092 lead to the three nodes, and each of them serves everything. ../README.md says more.

x-narthex: &narthex
  image: ${NARTHEX_IMAGE:-narthex}
  pull_policy: never

x-volumes:
- &tls "${NARTHEX_TLS:-tls}:/etc/tls:ro"
- &files "..:/etc/narthex:ro"

x-node: &node
  <<: *narthex
  restart: unless-stopped
  stop_grace_period: 90s
  # A node takes its name and its zone from its host name.
  command:
  - all
  - --config.file=/etc/narthex/three/prometheus.yml
  - --objstore.config-file=/etc/narthex/bucket.yml
  - --cluster.control-plane=a:9095,b:9095,c:9095
  - --grpc.config.file=/etc/tls/grpc.yml
  - --storage.path=/data
  depends_on:
    certificate: {condition: service_completed_successfully}
    s3: {condition: service_healthy}
    s3-port: {condition: service_started}
  healthcheck:
    test: [CMD, curl, -fsS, "http://localhost:9090/-/healthy"]
    interval: 10s
    start_period: 30s

services:
  a:
    <<: *node
    hostname: a
    ports: ["127.0.0.1:9090:9090"]
    volumes: [*tls, *files, "a:/data"]
  b:
    <<: *node
    hostname: b
    ports: ["127.0.0.1:9091:9090"]
    volumes: [*tls, *files, "b:/data"]
  c:
    <<: *node
    hostname: c
    ports: ["127.0.0.1:9092:9090"]
    volumes: [*tls, *files, "c:/data"]

  certificate:
    extends: {file: ../docker-compose.yml, service: certificate}
  s3:
    extends: {file: ../docker-compose.yml, service: s3}
  # `extends` cannot take this one, because it depends on another service.
  s3-port:
    <<: *narthex
    restart: unless-stopped
    entrypoint: [socat, "TCP-LISTEN:9000,fork,reuseaddr,backlog=128", "UNIX-CONNECT:/run/s3/socket"]
    volumes: ["s3-socket:/run/s3"]
    networks: {default: {aliases: [s3]}}
    depends_on: [certificate]

volumes:
  a: {}
  b: {}
  c: {}
  tls: {}
  s3: {}
  s3-socket: {}
