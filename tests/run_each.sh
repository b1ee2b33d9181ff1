#!/usr/bin/env bash
# A runner for `cargo test` that starts each test in a process of its own, and prints its time as
# nextest does. The stable test library reports no times.
# Usage: run_each.sh PROGRAM [PART_OF_A_NAME]
set -euo pipefail

run_one() {
    local began=${EPOCHREALTIME//[.,]/} output
    if ! output=$("$1" --exact "$2" 2>&1); then
        printf 'FAIL %s\n%s\n' "$2" "$output"
        return 1
    fi
    local millis=$(((${EPOCHREALTIME//[.,]/} - began) / 1000))
    printf 'PASS [%d.%03ds] %s\n' $((millis / 1000)) $((millis % 1000)) "$2"
}
export -f run_one

# An example from the documentation is a program without a list of tests.
[[ $1 == */deps/* ]] || exec "$@"

names() { "$@" --list --format terse | sed -n 's/: test$//p' | sort; }
all=$(names "$@")
ignored=$(names "$@" --ignored)
slots=$(sed -n 's/^test-threads = //p' "$(dirname "$0")/../.config/nextest.toml")
comm -23 <(echo "$all") <(echo "$ignored") |
    xargs --no-run-if-empty --delimiter '\n' --max-args 1 --max-procs "$slots" bash -c 'run_one "$@"' - "$1"
