# The images of Narthex and of the sample applications of deploy/compose.
#
#   docker build -f deploy/Dockerfile -t narthex .                        # builds the binary, too
#   docker build -f deploy/Dockerfile -t narthex --build-arg PROFILE=quick .
#   docker build -f deploy/Dockerfile -t narthex-sample --target sample .
#
# The first one takes the place of prom/prometheus in a compose file; deploy/image/entrypoint.sh says how.
#
# BINARY is a stage or an image that holds /narthex and, for an image that is passed on, /narthex.licenses. BASE is a Debian 12.
# What BASE or PYTHON has already is not installed again, so that tools/deploy-tests/compose-images.sh can build both where no image can be pulled.
ARG BASE=debian:bookworm-slim
ARG RUST=rust:1.100-bookworm
ARG PYTHON=python:3.15-slim-bookworm
ARG BINARY=build

FROM ${RUST} AS build
ARG BINARY
# The checkout is copied without .git, so the commit for `narthex --version` has to be given.
ARG NARTHEX_COMMIT
# `quick` builds a slower binary in less time, for trials.
ARG PROFILE=release
WORKDIR /source
COPY . .
# Where a binary is given there is nothing to do: the classic builder builds stages that nobody needs, too.
RUN [ "$BINARY" != build ] || { tools/setup.sh && \
    { [ "$PROFILE" != release ] || tools/build/announce-release.sh; } && \
    cargo build --profile "$PROFILE" --locked -p narthex && \
    cp "target/$PROFILE/narthex" /narthex && tools/build/strip.sh /narthex && \
    tools/release/licenses.sh >/narthex.licenses; }

# Applications with the instrumentation of Prometheus and of OpenTelemetry, and a node_exporter.
FROM ${PYTHON} AS sample
RUN command -v prometheus-node-exporter curl || { apt-get update && \
    apt-get install -y --no-install-recommends prometheus-node-exporter curl && rm -rf /var/lib/apt/lists/*; }
RUN [ -x /venv/bin/python ] || { python3 -m venv /venv && /venv/bin/pip install --no-cache-dir \
    fastapi==0.171.0 uvicorn==0.59.1 prometheus-fastapi-instrumentator==8.1.1 \
    opentelemetry-sdk==1.46.2 opentelemetry-exporter-otlp-proto-http==1.46.2; }
ENV PATH=/venv/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
WORKDIR /app
COPY deploy/sample/app.py deploy/sample/shop.py ./

FROM ${BINARY} AS binary

FROM ${BASE}
# curl and wget are for health checks, socat for the object store of deploy/compose.
RUN command -v curl && command -v wget && command -v socat || { apt-get update && \
    apt-get install -y --no-install-recommends ca-certificates curl socat wget && rm -rf /var/lib/apt/lists/*; }
COPY --from=binary /narthex* /usr/local/bin/
COPY deploy/image/entrypoint.sh /bin/prometheus
COPY deploy/image/promtool /bin/promtool
COPY deploy/image/prometheus.yml /etc/prometheus/prometheus.yml
WORKDIR /prometheus
RUN mkdir -p /data && chown -R 65534:65534 /etc/prometheus /prometheus /data
VOLUME ["/prometheus", "/data"]
EXPOSE 9090 9095
ENTRYPOINT ["/bin/prometheus"]
CMD ["--config.file=/etc/prometheus/prometheus.yml", "--storage.tsdb.path=/prometheus"]
