#!/usr/bin/env bash
# Runs tests with nextest, or else with `cargo test`. It reports the progress in whole lines, and
# ends with the slowest tests. The arguments are options and names that both of them accept.
# A `+` begins another run, for the same report.
set -euo pipefail
cd "$(dirname "$0")/.."

run() {
    if command -v cargo-nextest >/dev/null; then
        cargo nextest run --locked --color never --status-level pass --no-tests pass "$@"
    else
        cargo test --locked --no-fail-fast --config "target.'cfg(unix)'.runner=['$PWD/tests/run_each.sh']" "$@"
    fi
}

run_all() {
    local arguments=() status=0
    for argument in "$@" +; do
        [ "$argument" = + ] || { arguments+=("$argument") && continue; }
        run "${arguments[@]}" || status=$?
        arguments=()
    done
    return $status
}

report() {
    local line passed=() reported_at=$SECONDS
    local pass='^ *PASS \[ *([0-9.]+)s\] (\( *([0-9]+)/([0-9]+)\) )?(.*)'
    while IFS= read -r line; do
        [[ $line =~ $pass ]] || { printf '%s\n' "$line" && continue; }
        passed+=("${BASH_REMATCH[1]} s  ${BASH_REMATCH[5]}")
        if ((SECONDS >= reported_at + 15)); then
            reported_at=$SECONDS
            local left=${BASH_REMATCH[2]:+$((BASH_REMATCH[4] - BASH_REMATCH[3]))}
            echo "${#passed[@]} tests have passed after $SECONDS s${left:+, and $left are left in this part}"
        fi
    done

    [ ${#passed[@]} -gt 0 ] || { echo "no test has passed" && return 1; }
    echo "${#passed[@]} tests have passed. The slowest:"
    printf '  %s\n' "${passed[@]}" | sort --numeric-sort --reverse | sed -n 1,10p
}

run_all "$@" 2>&1 | report
