# One Narthex, a node_exporter and a sample application.
#
#   docker compose -f deploy/compose/single/docker-compose.yml up -d
#   curl 'localhost:9090/api/v1/query?query=up'
version: "3.4"

x-sample: &sample
  image: ${NARTHEX_SAMPLE_IMAGE:-narthex-sample}
  restart: unless-stopped

services:
  # As with prom/prometheus: only the name of the image differs.
  prometheus:
    image: ${NARTHEX_IMAGE:-narthex}
    restart: unless-stopped
    stop_grace_period: 60s
    ports:
    - "127.0.0.1:9090:9090"
    volumes:
    - ./prometheus.yml:/etc/prometheus/prometheus.yml:ro
    - prometheus:/prometheus
    # Applications that run on the host, outside of containers.
    extra_hosts:
    - "host.docker.internal:host-gateway"

  node-exporter:
    <<: *sample
    command: ["prometheus-node-exporter"]

  sample:
    <<: *sample
    command: ["python", "-m", "uvicorn", "app:app", "--host", "0.0.0.0", "--port", "8000"]

volumes:
  prometheus: {}
