#!/usr/bin/env bash
# Runs the checks of a release, one step after the other, and prints the result of each.
#
#     checklist.sh [STEP]…    by default all steps
#
# Together they take hours. So a step that has passed for this commit is not run again, and a failed
# step does not keep the others from running. The exit code is 1 if any step has failed.
set -euo pipefail
cd "$(dirname "$0")/../.."

commit=$(git rev-parse --short=10 HEAD)
results=${CARGO_TARGET_DIR:-$PWD/target}/checks/$commit
mkdir -p "$results"

names=()
declare -A arguments
step() { # step NAME ARGUMENTS_OF_MAKE
    names+=("$1")
    arguments[$1]=$2
}

for target in lint test test-rest check-packages advisories faults check-watches; do
    step $target $target
done
step fuzz "fuzz FUZZ=60"
for scenario in $(sed -nE '/^SCENARIOS = /,/^]/s/^    (.*),$/\1/p' tests/kubernetes/scenarios.py); do
    step "$scenario" "check-kubernetes ONLY=$scenario"
done
for application in $(sed -nE 's/^    "(.*)": .*/\1/p' tests/applications/drivers/__init__.py); do
    step "$application" "check-applications ONLY=$application"
done
step soak soak
export TABLE="--jobs 6 --resume --output $results/fault-table"
step fault-table failover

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
    log=$results/$name.log
    printf '%s  %-18s ' "$commit" "$name"
    if [ -e "$results/$name.passed" ]; then
        echo "passed earlier"
        continue
    fi
    require_unchanged
    # The selection of steps must not reach their targets, which have an option of the same name.
    # shellcheck disable=SC2086
    if env -u ONLY -u MAKEFLAGS make ${arguments[$name]} >"$log" 2>&1; then
        require_unchanged
        touch "$results/$name.passed"
        echo passed
    else
        status=1
        echo "failed: see $log"
    fi
done
exit $status
