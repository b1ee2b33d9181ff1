# Builds, runs and tests Corral. `make` without a target lists the targets.
SHELL := /bin/bash
.DEFAULT_GOAL := help
.PHONY: help run build packages test-packages test lint fmt deny doc bless image up down bench \
	failover compare check-watches faults kazoo go-zookeeper apache differ fuzz simulate simulate-sessions profile

# RocksDB is compiled once for each version and compiler, and kept outside the checkout.
ROCKSDB = export ROCKSDB_STATIC=1 ROCKSDB_LIB_DIR="$$(deploy/build/rocksdb.sh)"
# Release builds are optimized with a profile from deploy/build/profile.sh. It also fits functions
# that have changed a little, so the compiler does not warn about them.
PROFILED = '-Cprofile-use=$(CURDIR)/deploy/build/corral.profdata', '-Cllvm-args=-no-pgo-warn-mismatch'
RELEASE = $(ROCKSDB) && cargo --config "target.x86_64-unknown-linux-gnu.rustflags=[$(PROFILED)]"
# The simulation needs a special build of the crates below the client sessions.
SIMULATED = $(ROCKSDB) && RUSTC_WORKSPACE_WRAPPER="$(CURDIR)/deploy/build/rustc_simulation.sh" cargo test --locked -p tests --test simulated
BUILT = "$${CARGO_TARGET_DIR:-$(CURDIR)/target}/release/corral"
COMPOSE = $$(docker compose version >/dev/null 2>&1 && echo docker compose || echo docker-compose)

help: ## list the targets
	@grep -hE '^[a-z-]+:.*##' $(MAKEFILE_LIST) | sed -E 's/^([a-z-]+):.*## /\1\t/' | expand -t 19

run: build ## start three members on loopback in this terminal; Ctrl-C stops them
	@exec $(BUILT) ensemble

packages:
	@deploy/build/packages.sh build

test-packages: packages ## install ZooKeeper, Java, Python and the clients that tests need
	@deploy/build/packages.sh test

build: packages ## build the server, target/release/corral
	@export CORRAL_BUILT_ON="$$(TZ=UTC git log -1 --format=%cd --date='format-local:%F %R UTC' 2>/dev/null || date -u '+%F %R UTC')" && \
		$(RELEASE) build --locked --release -p node

test: test-packages ## run all tests, with real processes and real clients
	@$(ROCKSDB) && cargo test --locked --workspace --no-run && \
		CORRAL_FIRST_RELEASE="$$(deploy/build/released.sh)" \
		CORRAL_BIN="$${CARGO_TARGET_DIR:-$(CURDIR)/target}/debug/corral" cargo test --locked --workspace --no-fail-fast
	@$(SIMULATED) --profile dev || { \
		echo "simulated client sessions failed: repeat them with \`make simulate-sessions\`; cargo alone builds this suite empty" >&2; exit 1; }

kazoo: test-packages ## run kazoo's own tests that pass against ZooKeeper 3.9.5, with one member and with three
	@$(ROCKSDB) && cargo test --locked -p tests --test clients kazoos_own -- --nocapture

go-zookeeper: build test-packages ## run go-zookeeper's own tests against ZooKeeper 3.9.5 and Corral
	@deploy/build/packages.sh go && tests/clients/go/run.sh $(BUILT)

lint: fmt doc deny ## check formatting, lints, documentation and dependencies
	@$(ROCKSDB) && cargo clippy --locked --workspace --all-targets -- -D warnings

fmt:
	@cargo fmt --all --check

doc: packages
	@$(ROCKSDB) && RUSTDOCFLAGS="-D warnings" cargo doc --locked --workspace --no-deps --quiet

# A debug build of cargo-deny, because it runs for seconds and an optimized build takes minutes.
deny:
	@command -v cargo-deny >/dev/null || cargo install --locked --quiet --debug cargo-deny
	@cargo deny --log-level error check bans licenses sources

bless: packages ## rewrite the golden traces and the table of configuration keys; review the diff
	@$(ROCKSDB) && UPDATE_GOLDENFILES=1 cargo test --locked -p machine --test trace
	@$(ROCKSDB) && UPDATE_GOLDENFILES=1 cargo test --locked -p tests --test watches
	@$(ROCKSDB) && UPDATE_GOLDENFILES=1 cargo test --locked -p node --lib documentation_lists_every_key

apache: test-packages ## record the expected client output from ZooKeeper itself; review the diff
	@$(ROCKSDB) && CORRAL_GOLDEN_FROM_APACHE=1 cargo test --locked -p tests --test clients -- zkcli the_c_client kazoos_own
	@$(ROCKSDB) && CORRAL_GOLDEN_FROM_APACHE=1 cargo test --locked -p tests --test admin -- forms

image: build ## build the container image corral:latest
	@deploy/docker/context.sh
	@docker build --quiet --tag corral:latest deploy/docker/context

up: image ## start three members in containers, with client ports 2181 to 2183
	@$(COMPOSE) up --detach --no-build
	@deploy/docker/wait-healthy.sh

down: ## stop the containers and keep their volumes
	@$(COMPOSE) down

bench: packages ## benchmark single functions in one process (BENCH="restore --sample-count 50")
	@$(RELEASE) bench --locked -p proto -p machine -p consensus --bench '*' -- $(BENCH)

failover: build test-packages ## measure how long clients cannot write when the leader fails (FAILOVER="--fault freeze --times 50")
	@export CORRAL_BIN=$(BUILT) && $(RELEASE) run --locked --release -p tests --bin failover-gap -- $(FAILOVER)

compare: build test-packages ## measure ZooKeeper 3.9.5 and Corral under the same loads: 90 minutes (COMPARE="--rows set-32,get-32 --turns 1")
	@export CORRAL_BIN=$(BUILT) && $(RELEASE) run --locked --release -p tests --bin comparison -- $(COMPARE)

check-watches: build test-packages ## check that clients receive all watch events while members fail: 30 minutes (AUDIT="--seconds 60")
	@export CORRAL_BIN=$(BUILT) && $(RELEASE) run --locked --release -p tests --bin watch-checker -- \
		$(or $(AUDIT),--kills 200)

faults: build ## check all replies while members fail: 10 minutes (FAULTS="--minutes 240 --kinds kill,halves")
	@export CORRAL_BIN=$(BUILT) && $(RELEASE) run --locked --release -p tests --bin faults -- $(FAULTS)

differ: build test-packages ## compare all replies with those of ZooKeeper 3.9.5: an hour (DIFFER="--seeds 20")
	@export CORRAL_BIN=$(BUILT) && $(RELEASE) run --locked --release -p tests --bin differential -- \
		$(or $(DIFFER),--seeds 1000 --requests 1000 --pairs 2)

simulate: packages ## simulate ensembles with faults (SEED=0 SEEDS=100000 THREADS=2 FOR=seconds; to repeat one: SEED=17 SEEDS=1 ALOUD=1)
	@$(ROCKSDB) && CORRAL_SEED=$(or $(SEED),0) CORRAL_SEEDS=$(or $(SEEDS),100000) CORRAL_THREADS=$(or $(THREADS),2) \
		$(if $(FOR),CORRAL_SECONDS=$(FOR)) $(if $(ALOUD),CORRAL_ALOUD=1) \
		cargo test --locked --profile simulation -p consensus --lib -- --nocapture $(or $(SIMULATION),no_fault_loses_acknowledged)

simulate-sessions: packages ## simulate ensembles with client sessions and watches (options as for simulate)
	@export CORRAL_SEED=$(or $(SEED),0) CORRAL_SEEDS=$(or $(SEEDS),100000) CORRAL_THREADS=$(or $(THREADS),2) \
		$(if $(FOR),CORRAL_SECONDS=$(FOR)) $(if $(ALOUD),CORRAL_ALOUD=1) && \
		$(SIMULATED) --profile simulation -- --nocapture no_fault_loses_watch_events

profile: packages ## renew the compiler profile before a release
	@$(ROCKSDB) && deploy/build/profile.sh

fuzz: packages ## fuzz all decoders of external input: 10 minutes each (FUZZ=60 for a minute)
	@command -v cargo-fuzz >/dev/null || cargo install --locked --quiet cargo-fuzz
	@$(ROCKSDB) && for target in frames connect_request requests multi entries config; do \
		mkdir -p tests/fuzz/corpus/$$target; \
		case $$target in entries|config) features="--features server";; *) features="";; esac; \
		cargo fuzz run --fuzz-dir tests/fuzz --sanitizer none $$features $$target \
			tests/fuzz/corpus/$$target tests/fuzz/seeds/$$target -- -max_total_time=$(or $(FUZZ),600) -max_len=65536 || exit 1; \
	done
