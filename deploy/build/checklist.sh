#!/usr/bin/env bash
# Runs the release checks in order, and prints the result of each. `make check-release` calls this.
#
#     checklist.sh [STEP]…    by default all steps
#
# Most steps are make targets, and together they take hours. A step that has passed is therefore
# skipped until its inputs change, and a failed step does not stop the others. The logs and results
# are kept in target/checks. The exit code is 1 if any step failed.
set -euo pipefail
cd "$(dirname "$0")/../.."

results=${CARGO_TARGET_DIR:-$PWD/target}/checks
server=${CARGO_TARGET_DIR:-$PWD/target}/release/corral
mkdir -p "$results"
commit=$(git rev-parse --short=10 HEAD)

hash_of() { git hash-object --stdin | cut -c -12; }
files() { git ls-files --stage -- "$@" | hash_of; }

# Hashes of the steps' inputs. Only the lints and the test tiers read the manual and its figures.
no_code=(':!*.md' ':!docs' ':!tests/tools/bench/report' ':!.github' ':!.ci')
everything=$(files .)
code=$(files "${no_code[@]}")
programs=$(files "${no_code[@]}" ':!tests/suite' ':!tests/data/traces')
dependencies_today=$(files Cargo.lock deny.toml)-$(date +%F)
compiler=$(rustc --version)

names=()
declare -A arguments keys
step() { # step NAME INPUTS [COMMAND]: the command defaults to `make NAME`
    names+=("$1")
    arguments[$1]=${3:-make $1}
    keys[$1]=$(hash_of <<<"$2 ${arguments[$1]} $compiler")
}

step lint "$everything"
step test "$everything"
step test-rest "$everything"
step test-full-size "$code"
step check-packages "$code"
step advisories "$dependencies_today" "deploy/build/prerequisites.sh deny && cargo deny check advisories"
step simulate "$code" "make simulate SEEDS=2000"
step simulate-sessions "$code" "make simulate-sessions SEEDS=2000"
for simulation in operator two_machines old_copies one_old_log no_restore; do
    step $simulation "$code" "make simulate SEEDS=2000 SIMULATION=$simulation"
done
for simulation in recurring overload_costs session_lease every_cache linearizable read_waits; do
    step $simulation "$code" "make simulate-sessions SEEDS=2000 SIMULATION=$simulation"
done
step log-streams "$code" "make simulate SEEDS=300 SIMULATION=ended_log_stream"
step check-starts "$code"
step check-switches "$code"
step check-restarts "$code"
step faults "$programs"
step check-watches "$programs"
step differential "$programs"
step go-zookeeper "$programs" "make build && tests/external/clients/go/run.sh $server"
step fuzz "$programs" "make fuzz FUZZ=60"
while read -r scenario; do
    step "$scenario" "$programs" "make check-kubernetes ONLY=$scenario"
done < <(sed -nE '/^SCENARIOS = /,/^]/s/^    (.*),$/\1/p' tests/external/kubernetes/scenarios.py)
while read -r application; do
    step "$application" "$programs" "make check-applications ONLY=$application"
done < <(sed -nE 's/^    "(.*)": .*/\1/p' tests/external/applications/drivers/__init__.py)
step zuul-tests "$programs" "make check-applications ONLY=zuul-tests"
step soak "$programs"
step fault-table "$programs" "make build && CORRAL_BIN=$server tests/tools/bench/fault_table/run.sh \
    --jobs 6 --resume --output $results/fault-table-$programs"

for name in "$@"; do
    [ -n "${arguments[$name]:-}" ] || { echo "no step $name; choose from ${names[*]}" >&2; exit 2; }
done
[ $# = 0 ] || names=("$@")

is_unchanged() { [ "$(git rev-parse --short=10 HEAD)" = "$commit" ] && [ -z "$(git status --porcelain)" ]; }
require_unchanged() {
    is_unchanged || { echo "the checkout differs from $commit: commit or remove the changes" >&2; exit 2; }
}

status=0
for name in "${names[@]}"; do
    require_unchanged
    result=$results/$name-${keys[$name]}
    log=$result.log
    printf '%s  %-18s ' "$commit" "$name"

    if [ -e "$result.passed" ]; then
        echo "passed earlier"
        continue
    fi

    # ONLY selects the steps here. It must not reach the targets, which have an ONLY of their own.
    if env -u ONLY -u MAKEFLAGS bash -c "${arguments[$name]}" >"$log" 2>&1; then
        require_unchanged
        touch "$result.passed"
        echo passed
    else
        status=1
        echo "failed: see $log"
    fi
done
exit $status
