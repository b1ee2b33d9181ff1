#!/usr/bin/env bash
# Runs tests with nextest, or else with `cargo test`. It reports the progress in whole lines, and
# ends with the slowest tests. The arguments are options and names that both of them accept.
set -euo pipefail
cd "$(dirname "$0")/.."

run() {
    if command -v cargo-nextest >/dev/null; then
        cargo nextest run --locked --color never --status-level pass "$@"
    else
        cargo test --locked --no-fail-fast --config "target.'cfg(unix)'.runner=['$PWD/tests/run_each.sh']" "$@"
    fi
}

report() {
    local line passed=() reported_at=$SECONDS
    local pass='^ *PASS \[ *([0-9.]+)s\] (\( *[0-9]+/([0-9]+)\) )?(.*)'
    while IFS= read -r line; do
        [[ $line =~ $pass ]] || { printf '%s\n' "$line" && continue; }
        passed+=("${BASH_REMATCH[1]} s  ${BASH_REMATCH[4]}")
        if ((SECONDS >= reported_at + 15)); then
            reported_at=$SECONDS
            echo "${#passed[@]}${BASH_REMATCH[3]:+ of }${BASH_REMATCH[3]} tests have passed after $SECONDS s"
        fi
    done

    [ ${#passed[@]} -gt 0 ] || { echo "no test has passed" && return 1; }
    echo "${#passed[@]} tests have passed. The slowest:"
    printf '  %s\n' "${passed[@]}" | sort --numeric-sort --reverse | sed -n 1,10p
}

run "$@" 2>&1 | report
