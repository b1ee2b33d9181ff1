# Builds, runs and tests Corral. `make` without a target lists the targets.
SHELL := /bin/bash
.DEFAULT_GOAL := help
.PHONY: help run build packages test-packages test-programs test-quick test test-rest test-all test-stalled \
	check-release lint fmt deny doc bless image image-zkcli up down bench failover compare check-switches \
	check-watches faults kazoo go-zookeeper apache differential fuzz simulate simulate-sessions profile \
	simulated-program audit-clients check-kubernetes check-applications lint-scripts system-calls \
	kerberos-logins soak

ifneq ($(shell uname -s),Linux)
$(error Corral builds only on Linux. On this system, run it with `docker compose up`)
endif

# RocksDB, downloads and tools are kept there, for all profiles and checkouts.
export CORRAL_CACHE ?= $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/corral
export PATH := $(PATH):$(CORRAL_CACHE)/tools/bin
TARGET = "$${CARGO_TARGET_DIR:-$(CURDIR)/target}"
BUILT = $(TARGET)/release/corral

# Line numbers cost build time, so only packages have them by default. This is a compiler flag,
# because a change of Cargo's profile would rename the functions that the PGO profile lists.
DEBUGINFO = none
packages: DEBUGINFO = line-tables-only
OPTIMIZED = --config "target.'cfg(unix)'.rustflags=[$$(deploy/build/pgo_flags.sh) '-Cdebuginfo=$(DEBUGINFO)']"
RELEASE = cargo $(OPTIMIZED)
VERSIONED = CORRAL_VERSION="$$(deploy/build/version.sh)"
COMPOSE = $$(docker compose version >/dev/null 2>&1 && echo docker compose || echo docker-compose)

# The tiers of tests, as filters of nextest. `make test` runs what is not in the REST, so no test can
# be forgotten. Tests with `#[ignore]` are left to `make check-release`.
REST = binary(third_party) | binary(checkers) | binary(containers) | binary(upgrade) \
	| test(keytool) | test(jks_stores) | test(events_are_those_of_zookeeper)
QUICK = not (package(tests) & kind(test) | test(simulation::)) | binary(tidy) | binary(fuzz_seeds) \
	| test(no_fault_loses_acknowledged_writes)
# All packages are always selected, because other selections would compile dependencies again with
# other features.
ALL = --locked --workspace
NEXTEST = CORRAL_BIN=$${CORRAL_BIN:-$(TARGET)/debug/corral} cargo nextest run $(ALL)
# The simulation of client sessions needs its own build of `consensus` and `node`.
SIMULATED = --test simulated

help: ## list the targets
	@grep -hE '^[a-z-]+:.*##' $(MAKEFILE_LIST) | sed -E 's/^([a-z-]+):.*## /\1\t/' | expand -t 19

run: build ## start three members on loopback in this terminal; Ctrl-C stops them
	@exec $(BUILT) ensemble

build: ## build the server, target/release/corral
	@deploy/build/prerequisites.sh build
	@$(VERSIONED) $(RELEASE) build --locked --release -p corral

packages: ## build a .deb, an .rpm and a .tar.gz in target/packages
	@deploy/build/prerequisites.sh build packages notices
	@$(VERSIONED) deploy/build/static.sh $(OPTIMIZED)
	@deploy/build/profile_age.sh
	@deploy/packages/build.sh $(TARGET)/static/corral $(or $(PACKAGES),$(TARGET)/packages)

.PHONY: release advisories lint-workflows
release: ## build and try packages, checksums, licence notices and fixtures in target/releases
	@deploy/build/release.sh

test-programs:
	@deploy/build/prerequisites.sh build members nextest
	@cargo test $(ALL) --no-run

test-packages: ## install ZooKeeper, Java, Python and the clients that tests need
	@deploy/build/prerequisites.sh image java members python clients kerberos go proxies monitoring browser nextest
	@tests/packages/jars.sh >/dev/null
	@tests/packages/c-client.sh >/dev/null

simulated-program:
	@cargo test $(ALL) $(SIMULATED) --no-run

test-quick: test-programs ## run unit tests, traces of the state machine and 20 simulated seeds
	@CORRAL_SEEDS=20 $(NEXTEST) -E '$(QUICK)'

test: test-programs simulated-program ## also run both simulations and real members (ONLY=failover selects by name)
	@$(NEXTEST) -E 'not ($(REST))' $(ONLY)
	@$(if $(ONLY),,$(NEXTEST) $(SIMULATED))

test-rest: test-programs test-packages
	@for version in 3.4.14 3.5.9 3.6.3; do tests/packages/jars.sh $$version || exit 1; done >/dev/null
	@if deploy/build/released.sh --check previous; then deploy/build/released.sh previous; fi >/dev/null
	@deploy/build/static.sh --debug
	@source <(tests/packages/containers.sh $(TARGET)/static/corral) && $(NEXTEST) -E '$(REST)' $(ONLY)
	@cargo test $(ALL) --doc --quiet

test-all: test test-rest ## also run other clients, ZooKeeper, checkers, upgrades and containers

test-stalled: test-programs simulated-program ## run `make test`, and pause its processes for 2 s every 30 s (EVERY=30)
	@tests/stall.sh 2 $(or $(EVERY),30) $(MAKE) test

check-release: test-programs test-packages packages ## test optimized packages, `cargo install`, bindings, advisories, Kubernetes, applications, checkers, fuzzing
	@for build in first second; do deploy/build/released.sh $$build || exit 1; done >/dev/null
	@consensus/rocksdb_build/compare_bindings.sh
	@source <(tests/packages/containers.sh $(TARGET)/static/corral) && export CORRAL_BIN=$(TARGET)/static/corral && \
		$(NEXTEST) --run-ignored all -E 'binary(containers) | binary(upgrade)'
	@$(MAKE) advisories check-kubernetes check-applications faults check-watches fuzz FUZZ=60

check-kubernetes: build ## test the chart on a cluster of its own; needs root and cgroup v1 (ONLY="scaling restore")
	@tests/kubernetes/run.sh $(BUILT) $(ONLY)

check-applications: build ## run Solr, Flink, Spark, Patroni, ClickHouse, Hadoop's elector and Hive's locks through faults, beside ZooKeeper; needs root (ONLY="solr flink")
	@CORRAL_BIN=$(BUILT) tests/applications/run.sh $(ONLY)

check-switches: build test-packages ## migrate real clients from ZooKeeper and back, also with accidents: an hour (SWITCHES=50 for each test)
	@CORRAL_BIN=$(BUILT) CORRAL_SWITCHES=$(or $(SWITCHES),50) cargo test $(ALL) --test third_party -- --nocapture --test-threads 1 \
		migration::real_clients accidents_at_random_moments

kazoo: test-programs test-packages ## run kazoo's own tests that pass against ZooKeeper 3.9.5, with one member and with three
	@$(NEXTEST) kazoos_own

go-zookeeper: build test-packages ## run go-zookeeper's own tests against ZooKeeper 3.9.5 and Corral
	@tests/clients/go/run.sh $(BUILT)

lint: fmt lint-scripts lint-workflows doc deny ## check formatting, lints, documentation and dependencies
	@cargo clippy $(ALL) --all-targets -- -D warnings
	@cargo clippy $(ALL) $(SIMULATED) -- -D warnings

fmt:
	@cargo fmt --all --check

lint-scripts: ## check only the console's HTML, CSS and JavaScript, and the Python files
	@tests/lint.sh

lint-workflows:
	@tests/lint_workflows.sh

doc:
	@deploy/build/prerequisites.sh build
	@RUSTDOCFLAGS="-D warnings" cargo doc --locked --workspace --no-deps --quiet

deny:
	@deploy/build/prerequisites.sh deny
	@cargo deny --log-level error check bans licenses sources

advisories: ## check the dependencies for known vulnerabilities; needs the internet
	@deploy/build/prerequisites.sh deny
	@cargo deny check advisories

bless: test-programs ## rewrite the code for the .proto files, the golden traces, and the lists of keys and commands; review the diff
	@UPDATE_GOLDENFILES=1 $(NEXTEST) -E \
		'binary(generated) | binary(trace) | binary(watches) | test(documentation_lists_every)'

apache: test-programs test-packages ## record the expected client output from ZooKeeper itself; review the diff
	@CORRAL_GOLDEN_FROM_APACHE=1 $(NEXTEST) clients::zkcli the_c_client kazoos_own output_forms kinds_of_certificates

image: build ## build the container image corral:latest
	@deploy/docker/context.sh
	@docker build --quiet --tag corral:latest deploy/docker/context

image-zkcli: build ## build the image corral:zkcli, which also has Java and zkCli.sh
	@deploy/docker/context.sh && deploy/docker/add-zkcli.sh
	@docker build --quiet --tag corral:zkcli deploy/docker/context

up: image ## start three members in containers, with client ports 2181 to 2183
	@$(COMPOSE) up --detach --no-build
	@deploy/docker/wait-healthy.sh
	@echo "console: http://127.0.0.1:$${CORRAL_CONSOLE_PORT_1:-8080}/console/"

down: ## stop the containers and keep their volumes
	@$(COMPOSE) down

system-calls: build ## count the system calls and context switches for a write; needs perf and root
	@CORRAL_BIN=$(BUILT) tests/bench/system_calls.sh

bench: ## benchmark single functions in one process, and count system calls (BENCH="restore --sample-count 50")
	@$(RELEASE) bench --locked -p proto -p machine -p consensus --bench '*' -- $(BENCH)
	@$(if $(BENCH),,$(MAKE) system-calls)

failover: build test-packages ## measure the pause after a kill (FAILOVER="--fault freeze --times 50"), and all faults beside ZooKeeper: an hour, as root (TABLE="--rows fsync")
	@$(if $(TABLE),,export CORRAL_BIN=$(BUILT) && $(RELEASE) run --locked --release -p tests --bin failover-gap -- $(FAILOVER))
	@$(if $(FAILOVER),,CORRAL_BIN=$(BUILT) tests/bench/fault_table/run.sh $(TABLE))

kerberos-logins: build test-packages ## measure how fast 1,000 Kerberos clients log in again after a kill, beside ZooKeeper (ARGS="--kills 3")
	@export CORRAL_BIN=$(BUILT) && $(RELEASE) run --locked --release -p tests --bin kerberos-logins -- $(ARGS)

compare: build test-packages ## measure ZooKeeper 3.9.5, etcd, Corral and the floor of the machine: an hour (COMPARE="--rows set-32,get-32 --turns 1")
	@deploy/build/profile_age.sh
	@export CORRAL_BIN=$(BUILT) && $(RELEASE) run --locked --release -p tests --bin comparison -- $(COMPARE)

check-watches: audit-clients ## also check each event of all kinds of watches, with our own client: 30 minutes more (ARGS="--seconds 60")
	@export CORRAL_BIN=$(BUILT) && $(RELEASE) run --locked --release -p tests --bin watch-checker -- \
		$(or $(ARGS),--kills 200)

audit-clients: build test-packages ## check caches and events of Java, Curator, C, kazoo and Go under faults: 5 minutes (AUDIT="--apache")
	@export CORRAL_BIN=$(BUILT) && $(RELEASE) run --locked --release -p tests --bin client-audit -- \
		$(or $(AUDIT),--events 1000000)

faults: build ## check all replies while members fail: 10 minutes (FAULTS="--minutes 240 --kinds kill,halves")
	@export CORRAL_BIN=$(BUILT) && $(RELEASE) run --locked --release -p tests --bin faults -- $(FAULTS)

soak: build ## take three members of 1 GiB through 30 days: an hour, as root (ARGS=--real-clock takes two hours)
	@deploy/build/prerequisites.sh python kerberos
	@export CORRAL_BIN=$${CORRAL_BIN:-$(BUILT)} && $(RELEASE) run --locked --release -p tests --bin soak -- $(ARGS)

differential: build test-packages ## compare all replies with those of ZooKeeper 3.9.5: an hour (ARGS="--seeds 20")
	@export CORRAL_BIN=$(BUILT) && $(RELEASE) run --locked --release -p tests --bin differential -- \
		$(or $(ARGS),--seeds 1000 --requests 1000 --pairs 2)

# A run with an injected bug ends after a few seeds, so it uses the programs of `make test`. It has
# one thread, so that the same seed fails first each time.
SEED_OPTIONS = CORRAL_SEED=$(or $(SEED),0) CORRAL_SEEDS=$(or $(SEEDS),100000) \
	CORRAL_THREADS=$(or $(THREADS),$(if $(BUG),1,2)) $(if $(BUG),CORRAL_BUG=$(BUG)) \
	$(if $(FOR),CORRAL_SECONDS=$(FOR)) $(if $(VERBOSE),CORRAL_VERBOSE=1)

simulate: ## simulate ensembles with faults (SEED=0 SEEDS=100000 THREADS=2 FOR=seconds BUG=LocalClock; to repeat one: SEED=17 SEEDS=1 VERBOSE=1)
	@$(SEED_OPTIONS) cargo test $(if $(BUG),$(ALL),--locked --profile simulation -p consensus) --lib -- \
		--nocapture $(or $(SIMULATION),no_fault_loses_acknowledged)

simulate-sessions: ## simulate ensembles with client sessions and watches (options as for simulate)
	@$(SEED_OPTIONS) cargo test $(ALL) $(SIMULATED) $(if $(BUG),,--profile simulation) -- \
		--nocapture no_fault_loses_watch_events

profile: ## renew the PGO profile, before a release or a comparison
	@deploy/build/profile.sh

fuzz: ## fuzz all decoders of external input: 10 minutes each (FUZZ=60 DECODERS="multi config")
	@deploy/build/prerequisites.sh fuzz
	@for target in $(or $(DECODERS),frames connect_request requests multi keeper_requests key_store zookeeper_files zookeeper_packets entries config); do \
		mkdir -p tests/fuzz/corpus/$$target; \
		case $$target in entries|config) features="--features server";; *) features="";; esac; \
		cargo fuzz run --fuzz-dir tests/fuzz --strip-dead-code --sanitizer none $$features $$target \
			tests/fuzz/corpus/$$target tests/fuzz/seeds/$$target -- -max_total_time=$(or $(FUZZ),600) -max_len=65536 || exit 1; \
	done
