name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      # The tests compare with the programs of Debian 12, and one mounts a small file system to fill it.
      image: rust:1.100-bookworm
      options: --init --cap-add SYS_ADMIN --security-opt apparmor=unconfined --shm-size 1g
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      # tools/peers.sh gets helm with it.
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - uses: taiki-e/install-action@v2
        with:
          tool: cargo-nextest,cargo-machete
      - uses: actions/cache@v5
        with:
          path: |
            /usr/local/cargo/registry
            ~/.cache/narthex-libraries
            ~/.cache/narthex-target
          key: build-${{ runner.arch }}-1.100-${{ hashFiles('Cargo.lock', 'Cargo.toml') }}
          restore-keys: build-${{ runner.arch }}-1.100-
      - name: Download the releases of Prometheus and Thanos that tests compare with
        shell: bash
        run: |
          for release in prometheus/prometheus:3.14.0 thanos-io/thanos:0.42.4; do
            repository=${release%:*} version=${release#*:}
            name=${repository#*/}
            archive=$name-$version.linux-amd64.tar.gz
            url=https://github.com/$repository/releases/download/v$version
            mkdir "/opt/$name" && cd "/opt/$name"
            curl --fail --silent --show-error --location --remote-name-all "$url/$archive" "$url/sha256sums.txt"
            sha256sum --check --ignore-missing sha256sums.txt
            tar -xzf "$archive" --strip-components 1
            echo "NARTHEX_${name^^}=/opt/$name/$name" >>"$GITHUB_ENV"
          done
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          cache: false
      - name: Install Azurite and the proxies that tests run
        shell: bash
        run: |
          npm install --prefix /opt/azurite azurite@3
          GOBIN=/opt/proxies go install github.com/prometheus-community/prom-label-proxy@latest
          GOBIN=/opt/proxies go install github.com/oauth2-proxy/oauth2-proxy/v7@latest
          {
            echo NARTHEX_AZURITE=/opt/azurite/node_modules/.bin/azurite-blob
            echo NARTHEX_LABEL_PROXY=/opt/proxies/prom-label-proxy
            echo NARTHEX_OAUTH2_PROXY=/opt/proxies/oauth2-proxy
          } >>"$GITHUB_ENV"
      - run: .ci/run

  upgrades:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      image: rust:1.100-bookworm
      options: --init
    steps:
      # The last release is built from the history.
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/cache@v5
        with:
          path: ~/.cache/narthex-released/*/narthex.xz
          key: released-${{ runner.arch }}-${{ hashFiles('tests/released.txt') }}
      - run: make test-upgrades

  promql-conformance:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v5
      - run: make setup
      - run: git clone --depth 1 --branch v3.14.0 https://github.com/prometheus/prometheus /tmp/prometheus
      - run: NARTHEX_PROMETHEUS_SOURCE=/tmp/prometheus cargo test -p promql-engine promqltest

  build:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-15]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    env:
      RUSTUP_TOOLCHAIN: "1.100"
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - name: make run, until Narthex has scraped itself
        run: tools/tests/test-readme.sh --run-only

  portable:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v5
      - run: make test-portable

  dependencies:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v5
      - uses: EmbarkStudios/cargo-deny-action@v2
        with:
          arguments: --locked
