# Builds, runs and tests Corral. `make` without a target lists the targets.
SHELL := /bin/bash
MAKEFLAGS += --no-print-directory
.DEFAULT_GOAL := help
# No target is a file.
.PHONY: $(shell grep -oE '^[a-z-]+:' Makefile | tr -d :)

ifneq ($(shell uname -s),Linux)
$(error Corral builds only on Linux. On this system, run it with `docker compose up`)
endif

# RocksDB, downloads and tools are kept there, for all profiles and checkouts.
export CORRAL_CACHE ?= $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/corral
export PATH := $(PATH):$(CORRAL_CACHE)/tools/bin
override CARGO_BUILD_JOBS := $(shell deploy/build/jobs.sh "$(CARGO_BUILD_JOBS)")
export CARGO_BUILD_JOBS

TARGET = "$${CARGO_TARGET_DIR:-$(CURDIR)/target}"
BUILT = $(TARGET)/release/corral
NEED = deploy/build/prerequisites.sh
PREPARE = tests/external/downloads/prepare.sh
COMPOSE = $$(docker compose version >/dev/null 2>&1 && echo docker compose || echo docker-compose)
UNDER_TEST = CORRAL_BIN=$${CORRAL_BIN:-$(TARGET)/debug/corral} $(if $(SEED),CORRAL_SEED=$(SEED))
# Tests of processes wait most of the time, so both runners use more threads than there are cores.
CARGO_TEST = RUST_TEST_THREADS=$${RUST_TEST_THREADS:-8} cargo test --locked --no-fail-fast
HAS_NEXTEST = $(shell PATH="$(PATH)" command -v cargo-nextest)
TESTS = $(if $(HAS_NEXTEST),$(NEXTEST) --no-tests warn,$(UNDER_TEST) $(CARGO_TEST))
TIMERS = $(if $(CORRAL_FULL_SIZE),,CORRAL_SLOW_TIMERS=1)
# The quick build leaves out what only long tests need: optimized crates of our own, and jemalloc.
QUICK = $(if $(CORRAL_FULL_SIZE),,--config .cargo/quick.toml --no-default-features)
# The test programs for the Rust client libraries are no part of the workspace.
RUST_CLIENTS = --manifest-path tests/external/clients/faults/rust/Cargo.toml
NEXTEST = $(UNDER_TEST) cargo nextest run --locked
# A tool unwinds on a panic, so that it ends the servers that it has started.
TOOL = CORRAL_BIN=$${CORRAL_BIN:-$(BUILT)} cargo run --locked --release --config 'profile.release.panic="unwind"' -p tools --bin

# Line numbers cost build time, so only packages have them by default. This is a compiler flag,
# because a change of Cargo's profile would rename the functions that a PGO profile lists.
packages: DEBUGINFO = line-tables-only
DEBUGINFO_FLAG = $(if $(DEBUGINFO),--config "target.'cfg(unix)'.rustflags=['-Cdebuginfo=$(DEBUGINFO)']")
PGO_FLAG = $(if $(PGO),--config $(TARGET)/profiling/use.toml)
OPTIMIZED = $(DEBUGINFO_FLAG) $(PGO_FLAG)
TRAIN = $(if $(PGO),$(NEED) profile && deploy/build/profile.sh)

help:
	@sed -nE 's/^##@ (.*)/\n\1/p; s/^([a-z-]+):.*## /  \1\t/p' Makefile | tail -n +2 | expand -t 22

##@ Every day

server: ## build the development server, target/debug/corral
	@$(NEED) build
	@cargo build --locked $(QUICK) --bin corral --bin corral-kerberos

run: server ## start three members of the development build; Ctrl-C stops them
	@echo 'This is the development build. For benchmarks, run `make build && target/release/corral ensemble`.'
	@exec $(TARGET)/debug/corral ensemble

test: ## run the unit tests and real members (ONLY=failover selects by name)
	@$(NEED) build members
	@$(TIMERS) $(TESTS) $(QUICK) $(ONLY)

test-all: test test-rest ## also run the simulations, the tests of operations, and those that need Java, Docker or root

# The workspace always has the feature `simulation`, so the server is also checked as it is released.
lint: ## check formatting, lints, documentation and dependencies
	@$(NEED) build deny
	@cargo fmt --all --check
	@cargo fmt $(RUST_CLIENTS) --check
	@deploy/build/lint_scripts.sh
	@deploy/build/lint_workflows.sh
	@RUSTDOCFLAGS="-D warnings" cargo doc --locked --workspace --no-deps --quiet
	@cargo deny --workspace --log-level error check bans licenses sources
	@cargo clippy --locked --workspace --lib --bins --tests -- -D warnings
	@cargo clippy --locked --workspace --test '*' -- -D warnings
	@cargo check --locked --package corral
	@cargo clippy --locked $(RUST_CLIENTS) --target-dir $(TARGET)/rust-clients -- -D warnings

build: ## build the optimized server, target/release/corral (PGO=1 trains it first)
	@$(NEED) build
	@$(TRAIN)
	@cargo $(OPTIMIZED) build --locked --release -p corral

up: image ## start three members in containers, with client ports 2181 to 2183
	@$(COMPOSE) up --detach --no-build
	@deploy/docker/wait-healthy.sh
	@echo "console: http://$$($(COMPOSE) port corral1 8080)/console/"

down: ## stop the containers and keep their volumes
	@$(COMPOSE) down

##@ More tests

# Without this, a background load also pauses between its writes, and faults meet few of them.
test-integration test-rest check-packages check-switches: export CORRAL_FULL_SIZE = 1

test-integration: server ## run the part of test-rest that CI runs: simulations, operations, load tests, real clients, an upgrade, a package, compose
	@$(PREPARE) integration
	@deploy/build/previous_release.sh >/dev/null
	@deploy/build/static.sh --debug
	@source <(tests/external/downloads/containers.sh $(TARGET)/static/corral --basic) && \
		$(TESTS) --profile integration $(REST) $(ONLY)
	@$(SMALL_SIZE) --test operations $(ONLY)
	@$(SMALL_SIZE) --profile load --test members --test operations --run-ignored only $(ONLY)

test-rest: server ## run only what test-all adds to test (ONLY=kerberos)
	@$(PREPARE) all
	@deploy/build/previous_release.sh >/dev/null
	@deploy/build/static.sh --debug
	@cargo build --locked --workspace --bin comparison
	@source <(tests/external/downloads/containers.sh $(TARGET)/static/corral) && \
		$(TESTS) --workspace $(REST) --bin comparison --bin soak $(ONLY)
	@$(SMALL_SIZE) --test operations $(ONLY)
	@$(if $(ONLY),,$(TESTS) --test members --test operations --run-ignored only --test-threads 3)
	@$(if $(ONLY),,cargo test --locked --doc --quiet)

SMALL_SIZE = CORRAL_SLOW_TIMERS=1 env -u CORRAL_FULL_SIZE $(NEXTEST) --no-tests warn
REST = $(addprefix --test ,checkers containers full_disk scenarios simulated suite third_party upgrade)

test-full-size: ## run `make test` and the suite `operations` with the sizes of production, and with more seeds
	@CORRAL_FULL_SIZE=1 NEXTEST_TEST_THREADS=3 $(MAKE) test
	@CORRAL_FULL_SIZE=1 NEXTEST_TEST_THREADS=3 $(TESTS) --test operations
	@CORRAL_SEEDS=1500 $(TESTS) --lib --package node_migration --package node_explain

bless: ## rewrite generated code, golden traces, revealing seeds, and the generated parts of the manual
	@$(NEED) build nextest
	@UPDATE_GOLDENFILES=1 $(NEXTEST) -E \
		'binary(generated) | binary(suite) & test(trace::) | binary(watches) | test(documentation_lists_every) | test(those_of_the_model)'
	@UPDATE_GOLDENFILES=1 $(NEXTEST) --test scenarios seeds::injected_bugs
	@UPDATE_GOLDENFILES=1 $(NEXTEST) --workspace --bin comparison manual::

workspace-hack: ## unify the features of the dependencies again, after a change of a Cargo.toml
	@$(NEED) hakari
	@cargo hakari generate

apache: server ## record the expected output of clients from ZooKeeper itself
	@$(PREPARE) clients
	@$(NEED) members nextest
	@CORRAL_GOLDEN_FROM_APACHE=1 $(NEXTEST) --test members --test third_party \
		clients::zkcli the_c_client kazoos_own output_forms kinds_of_certificates

##@ Long checks

# A run with an injected bug ends after a few seeds, so it uses the programs of `make test`. It has
# one thread, so that the same seed fails first each time.
SIMULATE = CORRAL_SEED=$(or $(SEED),0) CORRAL_SEEDS=$(or $(SEEDS),100000) \
	CORRAL_THREADS=$(or $(THREADS),$(if $(BUG),1,2)) $(if $(BUG),CORRAL_BUG=$(BUG)) \
	$(if $(FOR),CORRAL_SECONDS=$(FOR)) $(if $(VERBOSE),CORRAL_VERBOSE=1) \
	cargo test --locked $(if $(BUG),,--profile simulation)

simulate: ## simulate ensembles with faults (SEED=0 SEEDS=100000 THREADS=2 FOR=seconds BUG=LocalClock VERBOSE=1)
	@$(SIMULATE) -p tests --test scenarios -- --nocapture $(or $(SIMULATION),no_fault_loses_acknowledged)

simulate-sessions: ## simulate ensembles with client sessions and watches (options as for simulate)
	@$(NEED) build
	@$(SIMULATE) -p tests --test simulated -- --nocapture $(or $(SIMULATION),no_fault_loses_watch_events)

check-starts: server ## search all states of three starting members, and replay 200 paths on real ones: 20 minutes
	@cargo test --locked --package consensus --lib -- --ignored --nocapture serve_one_tree
	@CORRAL_PATHS=$(or $(PATHS),0..200) cargo test --locked --test operations -- --nocapture starts::replay

faults: build ## check all replies while members fail or are overloaded: 15 minutes (ARGS="--minutes 240 --kinds kill,halves")
	@$(TOOL) faults -- $(ARGS)

check-watches: build ## check the caches of real clients, and each event of all kinds of watches: 35 minutes (AUDIT=--apache ARGS="--seconds 60")
	@$(PREPARE) clients
	@$(TOOL) client-audit -- $(or $(AUDIT),--events 1000000)
	@$(TOOL) watch-checker -- $(or $(ARGS),--kills 200)

check-restarts: build ## restart all members in turn, while Java watchers follow a bulk job: 5 minutes (ROUNDS=10)
	@$(PREPARE) zookeeper
	@CORRAL_BIN=$(BUILT) CORRAL_ROUNDS=$(or $(ROUNDS),10) cargo test --locked --test third_party -- \
		--nocapture clients::restarts

differential: build ## compare all replies with those of ZooKeeper 3.9.5: an hour (ARGS="--seeds 20")
	@$(PREPARE) zookeeper
	@$(TOOL) differential -- $(or $(ARGS),--seeds 1000 --requests 1000 --pairs 2)

soak: build ## take three members of 1 GiB through 30 days: an hour, as root (ARGS=--real-clock)
	@$(NEED) python kerberos
	@$(TOOL) soak -- $(ARGS)

check-switches: build ## migrate real clients from ZooKeeper and back, with faults: an hour (SWITCHES=50)
	@$(PREPARE) clients
	@CORRAL_BIN=$(BUILT) CORRAL_SWITCHES=$(or $(SWITCHES),50) cargo test --locked --test third_party -- \
		--nocapture --test-threads 1 migration::real_clients faults_at_random_moments

check-kubernetes: build ## test the chart on a cluster of its own; needs root and cgroup v1 (ONLY="scaling restore")
	@tests/external/kubernetes/run.sh $(BUILT) $(ONLY)

check-applications: build ## run Solr, Flink, ClickHouse and others through faults; needs root (ONLY="solr flink")
	@CORRAL_BIN=$(BUILT) tests/external/applications/run.sh $(ONLY)

fuzz: ## fuzz all decoders of external input: 10 minutes each (FUZZ=60 DECODERS="multi config")
	@$(NEED) fuzz
	@for target in $(or $(DECODERS),frames connect_request requests multi keeper_requests key_store zookeeper_files zookeeper_packets entries config); do \
		mkdir -p tests/fuzz/corpus/$$target; \
		case $$target in entries|config) features="--features server";; *) features="";; esac; \
		cargo fuzz run --fuzz-dir tests/fuzz --strip-dead-code --sanitizer none $$features $$target \
			tests/fuzz/corpus/$$target tests/fuzz/seeds/$$target -- -max_total_time=$(or $(FUZZ),600) -max_len=65536 || exit 1; \
	done

##@ Measurements

benchmarks: build ## measure the figures of the manual, and write its tables and its chart: 90 minutes, as root
	@$(PREPARE) zookeeper
	@$(NEED) members python network
	@rm -f tests/tools/bench/report/*.json
	@$(TOOL) comparison -- --store --seconds 5
	@UPDATE_GOLDENFILES=1 cargo test --locked --quiet --workspace --bin comparison manual::

compare: build ## compare the optimized build with ZooKeeper 3.9.5: two hours (ARGS="--rows set-32 --runs 1")
	@$(PREPARE) zookeeper
	@$(NEED) members python
	@$(TOOL) comparison -- $(ARGS)

##@ Releases

image: build ## build the container images corral:latest and corral:drop-in
	@deploy/docker/context.sh
	@docker build --quiet --tag corral:latest deploy/docker/context
	@docker build --quiet --tag corral:drop-in --target drop-in deploy/docker/context

image-zkcli: build ## build the image corral:zkcli, which also has Java and zkCli.sh
	@deploy/docker/context.sh && deploy/docker/add-zkcli.sh
	@docker build --quiet --tag corral:zkcli deploy/docker/context

packages: ## build a .deb, an .rpm and a .tar.gz in target/packages
	@$(NEED) build packages notices
	@$(TRAIN)
	@deploy/build/static.sh $(OPTIMIZED)
	@deploy/packages/build.sh $(TARGET)/static/corral $(or $(PACKAGES),$(TARGET)/packages)

check-release: ## run all checks of a release whose inputs have changed: hours (ONLY="soak solr")
	@deploy/build/checklist.sh $(ONLY)

check-packages: export CORRAL_FAULTS = 50
check-packages: packages ## test optimized packages, `cargo install` and all upgrades
	@$(PREPARE) all
	@deploy/build/previous_release.sh >/dev/null
	@consensus/rocksdb_build/compare_bindings.sh
	@source <(tests/external/downloads/containers.sh $(TARGET)/static/corral) && export CORRAL_BIN=$(TARGET)/static/corral && \
		$(NEXTEST) --run-ignored all --test containers --test upgrade

release: ## build and test the PGO packages and the images of this architecture, in target/releases
	@deploy/build/release.sh

publish: ## push the images and the chart of a tag (REPOSITORY=localhost:5000/corral ARCHITECTURES=amd64)
	@deploy/build/publish.sh "$(REPOSITORY)" $(ARCHITECTURES)
