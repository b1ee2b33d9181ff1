#!/usr/bin/env bash
# Measures where the CPU time goes while three members and a load generator run on this machine.
# Prints one Markdown table row per workload, in percent of the busy CPU time. Run it by hand after
# `make build`. Needs perf (Debian: linux-perf) and permission to profile all processes.
#
#     WORKLOADS="write:1:1 read:32:16" tests/tools/bench/cpu_profile.sh
#
# A workload is written NAME:CONNECTIONS:DEPTH, with the same meanings as in `corral bench`.
set -euo pipefail
cd "$(dirname "$0")/../../.."
corral=${CORRAL_BIN:-${CARGO_TARGET_DIR:-$PWD/target}/release/corral}
source tests/tools/bench/ensemble.sh
start_ensemble

# Prints the CPU shares of one row. Samples are grouped by thread name: the members name their
# threads, and the load generator's threads have the name of the binary.
shares() {
  perf report --no-inline --no-children -g none --stdio -s comm,dso -F overhead,comm,dso \
    -i "$directory/perf" 2> /dev/null |
    awk -v load="$(basename "$corral")" '
      !/^ *[0-9.]+%/ { next }
      { share = $1 + 0; kernel = /kernel/ }
      $2 == "swapper" { next }
      { busy += share }
      $2 == load { of["load"] += share; next }
      $2 == "tokio-rt-worker" { of[kernel ? "clients, system" : "clients"] += share; next }
      $2 == "raft" { of[kernel ? "raft, system" : "raft"] += share; next }
      $2 == "log" || $2 == "state" { of["disk"] += share; next }
      { of["rest"] += share }
      END {
        split("load;clients, system;clients;raft, system;raft;disk;rest", order, ";")
        for (place = 1; place <= 7; place++) printf " %.0f |", 100 * of[order[place]] / busy
        printf " %.2f |\n", busy * cores / 100
      }' cores="$(nproc)"
}

echo "| workload | load generator | clients, kernel | clients | Raft, kernel | Raft and apply | log and state | rest | busy cores |"
echo "|---|---:|---:|---:|---:|---:|---:|---:|---:|"
for workload in ${WORKLOADS:-write:1:1 write:32:1 write:32:16 create:32:16 read:32:1 read:32:16 mixed:32:4 fanout:1000:1 sessions:32:1}; do
  IFS=: read -r what connections depth <<< "$workload"
  "$corral" bench "$what" -s "$servers" -c "$connections" -d "$depth" -w 3 -t 8 > "$directory/bench" 2>&1 &
  bench=$!
  sleep 5
  perf record -q -a -e cpu-clock -F 499 -o "$directory/perf" sleep 5 > /dev/null 2>&1
  wait $bench || { cat "$directory/bench" >&2; exit 1; }
  echo "| $what, $connections connections, $depth in flight |$(shares)"
done
