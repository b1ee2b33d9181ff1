# Builds, runs and tests Corral. `make` without a target lists the targets.
SHELL := /bin/bash
.DEFAULT_GOAL := help
.PHONY: help run build packages test-packages test-programs test lint fmt deny doc bless image image-zkcli up down bench \
	failover compare check-install check-switches check-watches faults kazoo go-zookeeper apache differ fuzz simulate simulate-sessions \
	simulated-program profile

# RocksDB and downloads are kept there, for all profiles and checkouts.
export CORRAL_CACHE ?= $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/corral
# Release builds are optimized with a profile from deploy/build/profile.sh. It also fits functions
# that have changed a little, so the compiler does not warn about them.
PROFILED = '-Cprofile-use=$(CURDIR)/deploy/build/corral.profdata', '-Cllvm-args=-no-pgo-warn-mismatch'
# The linker inlines across crates as usual at calls that the profile shows to be frequent, and only
# functions of up to 10 instructions elsewhere. This shortens the build.
INLINED = '-Cllvm-args=-import-instr-limit=10', '-Cllvm-args=-import-hot-multiplier=100'
OPTIMIZED = --config "target.x86_64-unknown-linux-gnu.rustflags=[$(PROFILED), $(INLINED), '-Cdebuginfo=$(DEBUGINFO)']"
RELEASE = cargo $(OPTIMIZED)
# Line numbers cost build time, so only packages have them by default. This is a compiler flag,
# because a change of Cargo's profile would rename the functions that the compiler profile lists.
DEBUGINFO = none
packages: DEBUGINFO = line-tables-only
DATED = CORRAL_BUILT_ON="$$(TZ=UTC git log -1 --format=%cd --date='format-local:%F %R UTC' 2>/dev/null || date -u '+%F %R UTC')"
# The simulation needs a special build of the crates below the client sessions.
SIMULATED = RUSTC_WORKSPACE_WRAPPER="$(CURDIR)/deploy/build/rustc_simulation.sh" cargo test --locked -p tests --test simulated
TARGET = "$${CARGO_TARGET_DIR:-$(CURDIR)/target}"
BUILT = $(TARGET)/release/corral
COMPOSE = $$(docker compose version >/dev/null 2>&1 && echo docker compose || echo docker-compose)

help: ## list the targets
	@grep -hE '^[a-z-]+:.*##' $(MAKEFILE_LIST) | sed -E 's/^([a-z-]+):.*## /\1\t/' | expand -t 19

run: build ## start three members on loopback in this terminal; Ctrl-C stops them
	@exec $(BUILT) ensemble

test-packages: ## install ZooKeeper, Java, Python and the clients that tests need
	@deploy/build/prerequisites.sh image java test go

build: ## build the server, target/release/corral
	@$(DATED) $(RELEASE) build --locked --release -p corral

packages: ## build a .deb, an .rpm and a .tar.gz in target/packages
	@deploy/build/prerequisites.sh packages
	@$(DATED) deploy/build/static.sh $(OPTIMIZED)
	@deploy/packages/build.sh $(TARGET)/static/corral $(TARGET)/packages

# A shallow clone lacks the first release, which the upgrade suite reports.
test-programs: test-packages
	@cargo test --locked --workspace --no-run
	@if deploy/build/released.sh --check; then deploy/build/released.sh; fi > /dev/null

simulated-program:
	@$(SIMULATED) --profile dev --no-run

test: test-programs ## run all tests, with real processes and real clients
	@CORRAL_FIRST_RELEASE="$$(deploy/build/released.sh)" \
		CORRAL_BIN=$(TARGET)/debug/corral cargo test --locked --workspace --no-fail-fast
	@$(SIMULATED) --profile dev || { \
		echo "simulated client sessions failed: repeat them with \`make simulate-sessions\`; cargo alone builds this suite empty" >&2; exit 1; }

check-install: packages test-packages ## install packages, image and chart in containers, and try `cargo install`; needs Docker
	@deploy/build/prerequisites.sh installation
	@CORRAL_BIN=$(TARGET)/static/corral cargo test --locked --workspace --test installation -- --ignored --test-threads 1

check-switches: build test-packages ## migrate real clients from ZooKeeper and back: 20 minutes (SWITCHES=50 for each version)
	@CORRAL_BIN=$(BUILT) CORRAL_SWITCHES=$(or $(SWITCHES),50) cargo test --locked --workspace --test migration -- --nocapture real_clients

kazoo: test-packages ## run kazoo's own tests that pass against ZooKeeper 3.9.5, with one member and with three
	@cargo test --locked -p tests --test clients kazoos_own -- --nocapture

go-zookeeper: build test-packages ## run go-zookeeper's own tests against ZooKeeper 3.9.5 and Corral
	@tests/clients/go/run.sh $(BUILT)

lint: fmt doc deny ## check formatting, lints, documentation and dependencies
	@cargo clippy --locked --workspace --all-targets -- -D warnings

fmt:
	@cargo fmt --all --check

doc:
	@RUSTDOCFLAGS="-D warnings" cargo doc --locked --workspace --no-deps --quiet

# A debug build of cargo-deny, because it runs for seconds and an optimized build takes minutes.
deny:
	@command -v cargo-deny >/dev/null || cargo install --locked --quiet --debug cargo-deny
	@cargo deny --log-level error check bans licenses sources

bless: ## rewrite the code for the .proto files, the golden traces and the table of keys; review the diff
	@UPDATE_GOLDENFILES=1 cargo test --locked -p proto --test generated
	@UPDATE_GOLDENFILES=1 cargo test --locked -p machine --test trace
	@UPDATE_GOLDENFILES=1 cargo test --locked -p tests --test watches
	@UPDATE_GOLDENFILES=1 cargo test --locked -p corral --lib documentation_lists_every_key

apache: test-packages ## record the expected client output from ZooKeeper itself; review the diff
	@CORRAL_GOLDEN_FROM_APACHE=1 cargo test --locked -p tests --test clients -- zkcli the_c_client kazoos_own
	@CORRAL_GOLDEN_FROM_APACHE=1 cargo test --locked -p tests --test admin -- forms

image: build ## build the container image corral:latest
	@deploy/docker/context.sh
	@docker build --quiet --tag corral:latest deploy/docker/context

image-zkcli: build ## build the image corral:zkcli, which also has Java and zkCli.sh
	@deploy/docker/context.sh && deploy/docker/add-zkcli.sh
	@docker build --quiet --tag corral:zkcli deploy/docker/context

up: image ## start three members in containers, with client ports 2181 to 2183
	@$(COMPOSE) up --detach --no-build
	@deploy/docker/wait-healthy.sh

down: ## stop the containers and keep their volumes
	@$(COMPOSE) down

bench: ## benchmark single functions in one process (BENCH="restore --sample-count 50")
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

simulate: ## simulate ensembles with faults (SEED=0 SEEDS=100000 THREADS=2 FOR=seconds; to repeat one: SEED=17 SEEDS=1 ALOUD=1)
	@CORRAL_SEED=$(or $(SEED),0) CORRAL_SEEDS=$(or $(SEEDS),100000) CORRAL_THREADS=$(or $(THREADS),2) \
		$(if $(FOR),CORRAL_SECONDS=$(FOR)) $(if $(ALOUD),CORRAL_ALOUD=1) \
		cargo test --locked --profile simulation -p consensus --lib -- --nocapture $(or $(SIMULATION),no_fault_loses_acknowledged)

simulate-sessions: ## simulate ensembles with client sessions and watches (options as for simulate)
	@export CORRAL_SEED=$(or $(SEED),0) CORRAL_SEEDS=$(or $(SEEDS),100000) CORRAL_THREADS=$(or $(THREADS),2) \
		$(if $(FOR),CORRAL_SECONDS=$(FOR)) $(if $(ALOUD),CORRAL_ALOUD=1) && \
		$(SIMULATED) --profile simulation -- --nocapture no_fault_loses_watch_events

profile: ## renew the compiler profile before a release
	@deploy/build/profile.sh

fuzz: ## fuzz all decoders of external input: 10 minutes each (FUZZ=60 DECODERS="multi config")
	@command -v cargo-fuzz >/dev/null || cargo install --locked --quiet cargo-fuzz
	@for target in $(or $(DECODERS),frames connect_request requests multi key_store zookeeper_files zookeeper_packets entries config); do \
		mkdir -p tests/fuzz/corpus/$$target; \
		case $$target in entries|config) features="--features server";; *) features="";; esac; \
		cargo fuzz run --fuzz-dir tests/fuzz --strip-dead-code --sanitizer none $$features $$target \
			tests/fuzz/corpus/$$target tests/fuzz/seeds/$$target -- -max_total_time=$(or $(FUZZ),600) -max_len=65536 || exit 1; \
	done
