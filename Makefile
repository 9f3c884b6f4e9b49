# Narthex. `make` lists the targets.
SHELL := /bin/bash
CACHE := $(if $(XDG_CACHE_HOME),$(XDG_CACHE_HOME),$(HOME)/.cache)
TARGET := $(abspath $(or $(CARGO_TARGET_DIR),target))

.PHONY: help build build-benchmark build-profiling install deb archive run demo setup setup-tests check check-dependencies test test-all just-test test-changed test-seeds test-upgrades check-skipped test-e2e doc differential overload chaos fmt fuzz sim bench bench-compare bench-check bench-check-process bench-check-promql bench-instructions bench-check-cluster bench-scale bench-overload bench-recovery test-compose test-k8s test-portable test-arm64 test-debian13 ui check-ui test-ui

# Answers decided by Prometheus, where they lie beside the checkout.
CONFORMANCE := $(or $(NARTHEX_CONFORMANCE),$(realpath ../shared/conformance))
# Released versions with their data, from which tests upgrade.
RELEASED := $(or $(NARTHEX_RELEASED),$(realpath ../shared/released))

SKIPPED := $(TARGET)/skipped-tests
TEST_DATA := $(if $(CONFORMANCE),NARTHEX_CONFORMANCE=$(CONFORMANCE)) $(if $(RELEASED),NARTHEX_RELEASED=$(RELEASED))
# Selects the same features as the tests do, so that nothing is compiled twice.
BUILD := cargo build --quiet --workspace

# Lists the headings behind `##@`, and the targets that have a description behind `##`.
help:
	@awk -F ':.*## ' '/^##@ / { printf "%s%s\n", gap, substr($$0, 5); gap = "\n" } \
		/^[a-z0-9-]+:.*## / { printf "  make %-18s %s\n", $$1, $$2 }' $(firstword $(MAKEFILE_LIST))

##@ Run and install

demo: setup ## start a cluster that you can break; CHAOS=2m breaks it for you
	@echo "Building the binary that make test also uses. It is not optimised, so do not measure its speed."
	@echo "The first build takes about 20 minutes on two cores."
	cargo build --workspace --bin narthex
	$(TARGET)/debug/narthex demo $(if $(CHAOS),--chaos=$(CHAOS))

run: setup ## build a faster binary and start all roles in one process, with data in ./data
	@echo "Building a partly optimised binary. The first build takes about 20 minutes on two cores, also after make demo."
	cargo build --profile quick -p narthex
	@echo
	@echo "Narthex is at http://localhost:9090 (Ctrl-C stops it; data is in ./data). Try, in another terminal:"
	@echo "  curl 'localhost:9090/api/v1/query?query=up'"
	@echo "  curl 'localhost:9090/api/v1/query?query=rate(process_cpu_seconds_total%5B1m%5D)'"
	@echo "  curl 'localhost:9090/api/v1/targets'"
	@echo
	$(TARGET)/quick/narthex all --config.file=deploy/config/prometheus.yml --storage.path=data --web.enable-lifecycle --web.enable-remote-write-receiver

# PGO=1 selects the profile-guided build for `build`, `install`, `deb` and `archive`.
IS_PGO := $(filter 1,$(PGO))
BINARY := $(TARGET)/$(if $(IS_PGO),pgo,release)/narthex

# Only the copy needs the rights of root, so that the build stays the user's. PREFIX and DESTDIR are as usual.
PREFIX ?= /usr/local
install: build ## build and install /usr/local/bin/narthex, or PREFIX=… make install
	@bin="$(DESTDIR)$(PREFIX)/bin"; mkdir -p "$$bin" 2>/dev/null; [ -w "$$bin" ] || sudo=sudo; \
		$$sudo mkdir -p "$$bin" && $$sudo install -m 755 $(BINARY) "$$bin/narthex" && echo "installed $$bin/narthex"

build: setup ## build the release binary; PGO=1 builds a faster one, in over twice the time
	@tools/build/announce-release.sh
	$(if $(IS_PGO),tools/build/pgo.sh $(TARGET)/pgo,cargo build --release -p narthex)
	@tools/build/strip.sh $(BINARY)

deb: build ## build a Debian package, for apt install ./narthex_….deb
	@tools/release/deb.sh $(BINARY) .

archive: build ## build a tar archive with the binary, man pages and completions
	@tools/release/archive.sh $(BINARY) .

# Installs what the build needs, or names what is missing.
setup:
	@tools/setup.sh

setup-tests:
	@tools/setup.sh --tests

##@ Develop

test: ## the tests within one process, and those of the main job with real processes
	@tools/setup.sh --runner
	@$(TEST_DATA) tools/test.sh --quick

BASE := main
test-changed: setup-tests ## the tests of crates that have changed since BASE=main, and of their users
	@crates=$$(tools/tests/changed.sh $(BASE)) || exit; [ -n "$$crates" ] || { echo "no crate has changed since $(BASE)"; exit; }; \
		echo "testing $$crates"; tools/peers.sh >/dev/null; $(TEST_DATA) tools/test.sh $$crates

test-all: check test-ui just-test ## format, lints, the web UI, all tests

# The end-to-end tests run the binary, which cargo builds for the tests of its own package before any test begins, beside the programs
# that tools/peers.sh unpacks; it says which of them cannot be had.
just-test: setup-tests
	@tools/peers.sh | grep '^#'
	@$(TEST_DATA) tools/test.sh --workspace

test-e2e: setup-tests ## end-to-end tests only: the binary beside Prometheus and others
	@tools/peers.sh | grep '^#'
	$(BUILD) --bin narthex
	@$(TEST_DATA) tools/test.sh -p e2e

# Fails if the last run skipped a test that has to run in CI.
check-skipped:
	@$(TEST_DATA) tools/skipped.sh --judge $(SKIPPED)

check: setup-tests check-ui ## format, lints, unused dependencies and links in the code's documentation, warnings as errors
	cargo fmt --all --check
	@tools/build/check-features.sh
	@PATH="$$PATH:$(CACHE)/narthex-tools/bin"; ! command -v cargo-machete >/dev/null || cargo-machete
	cargo clippy --workspace --all-targets --quiet -- -D warnings
	@$(MAKE) --no-print-directory doc

check-dependencies: ## licences, sources and duplicate versions of crates, by deny.toml
	@command -v cargo-deny >/dev/null || { echo "cargo-deny is missing; get it with: cargo install --locked cargo-deny"; exit 1; }
	cargo deny --locked check licenses bans sources

fmt: ## format the code
	cargo fmt --all

doc: setup ## documentation of the code, as HTML
	RUSTDOCFLAGS="-D rustdoc::broken_intra_doc_links" cargo doc --workspace --no-deps --quiet
	@echo "open $(TARGET)/doc/narthex/index.html"

# Builds ui/dist, which is committed and embedded into the binary.
ui:
	tools/build/ui-setup.sh
	cd ui && npm run format --silent -- --log-level warn && npx tsc --noEmit && npm run build --silent

# Fails when ui/dist is not what the formatted, type-checked sources build.
check-ui:
	@tools/build/ui-setup.sh || { [ $$? -eq 3 ] && exit 0; exit 1; }; ui/check.sh

# The page in Debian's Chromium before the binary.
test-ui: setup
	@tools/build/ui-setup.sh --browser || { [ $$? -eq 3 ] && exit 0; exit 1; }; \
		{ [ -n "$$CI" ] || $(BUILD) --bin narthex; } && tools/peers.sh alertmanager >/dev/null && cd ui && npm test --silent

##@ Test in depth

# All scenarios of chaos/scenarios, Debian's Prometheus and VictoriaMetrics among them; about ten minutes. Then random
# faults with every feature switched on: on separate roles (twenty minutes), and on three and on six nodes with all roles.
# Then ordinary lives of one process and of three nodes, three minutes each, and failovers, 5 to 20 minutes each.
SEEDS := 1-4
LIVES := 1-8
FAILOVERS := 1-6
ROUNDS := 36
JOBS := 2
chaos: setup ## make it fail under load, and check its promises: SEEDS=1-4 ROUNDS=36 LIVES=1-8 FAILOVERS=1-6 JOBS=2
	tools/peers.sh prometheus victoria-metrics alertmanager libfaketime haproxy >/dev/null
	$(BUILD) --bins
	$(if $(RELEASED),NARTHEX_RELEASED=$(RELEASED)) $(TARGET)/debug/chaos-run chaos/scenarios
	$(TARGET)/debug/chaos-random --links --slow --seeds $(SEEDS) --rounds $(ROUNDS) --jobs $(JOBS)
	$(TARGET)/debug/chaos-random --homes --seeds $(SEEDS) --jobs $(JOBS)
	for nodes in 3 6; do $(TARGET)/debug/chaos-random --equal-nodes $$nodes --links --slow --seeds $(SEEDS) --rounds $(ROUNDS) --jobs $(JOBS) || exit; done
	for layout in one three centre; do $(TEST_DATA) $(TARGET)/debug/chaos-ordinary --layout $$layout --seeds $(LIVES) --jobs 1 || exit; done
	$(TARGET)/debug/chaos-failover --seeds $(FAILOVERS) --jobs $(JOBS)

overload: setup ## at 512 MiB: five million new series, large targets, heavy queries, a greedy tenant
	$(BUILD) --bin narthex
	NARTHEX_FULL=1 cargo test --quiet -p e2e --test e2e -- --nocapture --include-ignored --test-threads=1 overload::

# The replication protocol under ten thousand fresh seeds. A failure prints its seed and events; FIRST=<seed> COUNT=1 repeats it.
FIRST := $(shell date +%s)0000
COUNT := 10000
sim: setup ## the replication protocol under random faults: FIRST=… COUNT=…
	$(BUILD) --bin simulation
	@echo "seeds $(FIRST) and on"
	$(TARGET)/debug/simulation $(FIRST) $(COUNT)

# How long each target is fuzzed, and which. fuzz/README.md says more; `make test` runs their corpora.
SECONDS := 60
TARGETS := $(notdir $(wildcard fuzz/corpus/*))
fuzz: setup ## fuzz every decoder: SECONDS=60 TARGETS="…"
	@command -v cargo-fuzz >/dev/null || { echo "cargo-fuzz is missing; get it with: cargo install cargo-fuzz"; exit 1; }
	@command -v g++ >/dev/null || { echo "g++ is missing, which libFuzzer is built with; get it with: apt-get install g++"; exit 1; }
	@[ fuzz/Cargo.lock -nt Cargo.lock ] || cp Cargo.lock fuzz/Cargo.lock
	@export RUSTFLAGS="-Clink-arg=-fuse-ld=mold"; cargo fuzz build -s none && for t in $(TARGETS); do \
		echo "== $$t"; mkdir -p $(TARGET)/fuzz/$$t; \
		cargo fuzz run -s none $$t $(TARGET)/fuzz/$$t fuzz/corpus/$$t -- \
			-max_total_time=$(SECONDS) -timeout=10 -rss_limit_mb=2048 -verbosity=0 -print_final_stats=1 || exit 1; \
	done

# Ten thousand random expressions, errors, samples at the edges of windows, native histograms and start timestamps, against a Prometheus 3,
# whose program PROMETHEUS names; and the memory of a sum over a million series. 25 minutes. `make test-all` compares with Debian's 2.42.
differential: setup ## random queries against a Prometheus 3: PROMETHEUS=<its program>
	@[ -x "$(PROMETHEUS)" ] || { echo "say which: make differential PROMETHEUS=<the program of a Prometheus 3>"; exit 1; }
	$(BUILD) --bin narthex
	NARTHEX_FULL=1 NARTHEX_PROMETHEUS=$(realpath $(PROMETHEUS)) cargo test --quiet -p e2e --test e2e -- --nocapture --test-threads=1 differential errors agree native memory

ONLY := all()
test-seeds: COUNT := 200
test-seeds: just-test ## all seeded tests with other seeds: FIRST=… COUNT=200 ONLY='not package(e2e)'
	@$(TEST_DATA) tools/tests/test-seeds.sh $(FIRST) $(COUNT) '$(ONLY)'

test-upgrades: setup-tests ## build the last release from the git history, and upgrade from it: VERSIONS="0.8 0.9"
	@tools/peers.sh | grep '^#'
	$(BUILD) --bins
	@released=$$(tools/released.sh $(VERSIONS)) && NARTHEX_RELEASED=$$released tools/test.sh -p e2e -p chaos -- upgrade released

# The cluster of deploy/compose under docker-compose, with containers killed; as root. deploy/compose/README.md says more.
test-compose: setup ## test the cluster of deploy/compose, as root
	cargo build --release --quiet -p narthex -p chaos
	tools/deploy-tests/test-compose.sh $(TARGET)/release/narthex $(TARGET)/release/chaos-ledger

# deploy/k8s on a Kubernetes with three nodes, which it starts: pods are deleted, and a node loses power. docs/start/kubernetes.md says more.
test-k8s: setup ## test the manifests and the Helm chart, as root
	cargo build --profile quick --quiet -p narthex -p chaos
	tools/deploy-tests/test-k8s.sh $(TARGET)/quick/narthex $(TARGET)/quick/chaos-ledger
	$(if $(RELEASED),,@echo "skipping the upgrades from the released chart: NARTHEX_RELEASED is not set")
	tools/deploy-tests/test-k8s-chart.sh $(TARGET)/quick/narthex $(RELEASED)/$$(awk 'END { print $$2 }' tests/released.txt) trial one_zone $(if $(RELEASED),upgrade rollouts)

# The feature `portable` turns off the code that only Linux has.
test-portable: setup-tests ## test on Linux the code that macOS gets
	@$(TEST_DATA) tools/test.sh --features narthex/portable -p narthex -p process -p data-dir -p prometheus-import

test-arm64: setup-tests ## build it for arm64, and test formats, PromQL and upgrades under QEMU
	@[ -n "$(RELEASED)" ] || { echo "NARTHEX_RELEASED must name a folder of released versions; tools/released.sh makes one"; exit 1; }
	@$(TEST_DATA) tools/tests/test-arm64.sh

test-debian13: ## make run and make test in a fresh Debian 13, as root
	@root=$$(mktemp -d -p /var/tmp) && trap 'rm -rf --one-file-system "$$root"' EXIT && \
		tools/tests/in-debian.sh trixie "$$root/debian" user tools/tests/test-readme.sh

##@ Benchmark

# NARTHEX_PROMETHEUS and NARTHEX_VICTORIA_METRICS name the peers' programs, and NARTHEX_VICTORIA_CLUSTER a folder with vminsert,
# vmselect and vmstorage.
bench-compare: setup ## reproduce the README's comparison with Prometheus and VictoriaMetrics
	cargo build --release --quiet -p narthex -p benches
	$(TARGET)/release/bench --scale medium --summary

# Beside Prometheus and VictoriaMetrics, in one run: Debian's, or those that NARTHEX_PROMETHEUS and NARTHEX_VICTORIA_METRICS name.
# benches/README.md says what is measured.
bench: setup ## compare its speed with Prometheus and VictoriaMetrics; two hours
	tools/peers.sh prometheus victoria-metrics libfaketime >/dev/null
	cargo build --release --quiet -p narthex -p benches
	$(TARGET)/release/bench --scale full

bench-scale: setup ## what writes, panels and rules cost with 1, 4 and 16 groups
	cargo build --release --quiet -p narthex -p benches
	$(TARGET)/release/bench --phases scale,homes --systems narthex

bench-overload: setup ## what is served at up to ten times the capacity, and whether alerts arrive
	tools/peers.sh prometheus victoria-metrics >/dev/null
	cargo build --release --quiet -p narthex -p benches
	ulimit -n hard; $(TARGET)/release/bench --phases overload --runs 1 --check

bench-recovery: setup ## recovery times after five failures, with three million series under load
	cargo build --release --quiet -p narthex -p benches
	$(TARGET)/release/bench --scale full --phases recovery --systems narthex

# Everything that is aimed at, and the instructions of the inner loops; fails where something is below its aim. Two to three hours, of
# which each part can be had by itself.
bench-check: ## check all aims for speed; three hours
	$(MAKE) bench-instructions
	$(MAKE) bench-check-process
	$(MAKE) bench-check-cluster
	$(MAKE) bench-check-promql

# Three runs of a smaller size, judged by the median. About an hour.
PHASES := write1,query,dashboards,restart,write10,scrape,blocks,rules,window,tenants,moving
bench-check-process: setup
	tools/peers.sh prometheus victoria-metrics >/dev/null
	cargo build --release --quiet -p narthex -p benches
	$(TARGET)/release/bench --scale medium --runs 3 --check --phases $(PHASES)

# Thirty-odd query shapes, each in three forms, over two hours of 200,000 series: in the head, and in blocks. One run, in which each
# query is timed five times; 60 to 100 minutes. benches/README.md says which bounds are checked.
bench-check-promql: setup
	tools/peers.sh prometheus victoria-metrics >/dev/null
	cargo build --release --quiet -p narthex -p benches
	$(TARGET)/release/bench --scale full --runs 1 --check --phases promql,promql-blocks

# Instructions of the inner loops under valgrind, against benches/instructions/kept.txt; fails where one takes a tenth more.
# KEEP=--keep writes the file. A minute or two, on a busy machine too.
KEEP :=
bench-instructions: setup
	@command -v valgrind >/dev/null || { echo "valgrind is missing; get it with: apt-get install valgrind"; exit 1; }
	cargo build --release --quiet -p instructions
	$(TARGET)/release/instructions $(KEEP)

# A cluster of processes beside one process. Half an hour.
bench-check-cluster:
	$(MAKE) bench-check-process PHASES=cluster,cluster500

build-benchmark: setup ## build for measurements: like a release, but quickly again after a change
	cargo build --profile benchmark -p narthex
	@echo "built $(TARGET)/benchmark/narthex"

build-profiling: setup ## build with line numbers, for perf and debuggers
	cargo build --profile profiling --quiet -p narthex
	@echo "built $(TARGET)/profiling/narthex"
