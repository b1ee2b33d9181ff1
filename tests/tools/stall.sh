#!/usr/bin/env bash
# Runs a command, and pauses it and all its descendants at intervals, as a stalling machine would.
# Usage: stall.sh PAUSE_SECONDS INTERVAL_SECONDS COMMAND...
set -uo pipefail
pause=$1 interval=$2
shift 2

paused=()

# Stops a process and then its descendants. A stopped parent starts no children and sends no signals.
# A process that a test has frozen is left alone, so that it stays frozen afterwards.
stop_tree() {
    local stat child
    { read -r stat <"/proc/$1/stat"; } 2>/dev/null || return
    if [[ ${stat##*) } != T* ]] && kill -STOP "$1" 2>/dev/null; then paused=("$1" "${paused[@]}"); fi
    for child in $(cat /proc/"$1"/task/*/children 2>/dev/null); do stop_tree "$child"; done
}

# Children come first, so that no signal of a test is undone.
resume() {
    [ ${#paused[@]} = 0 ] || kill -CONT "${paused[@]}" 2>/dev/null
    paused=()
}

"$@" &
command=$!
trap 'resume; kill $command 2>/dev/null' EXIT
pauses=0
until timeout $((interval - pause)) tail --pid=$command --follow /dev/null; do
    stop_tree $command
    sleep "$pause"
    resume
    pauses=$((pauses + 1))
done
echo "paused $pauses times for $pause s" >&2
wait $command
