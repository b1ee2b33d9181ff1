#!/usr/bin/env bash
# Measures how long clients cannot write when the leader is killed, frozen, cut off or stopped.
# Prints a table with a row for each combination of server (Corral or Apache ZooKeeper 3.9.5), fault
# and tree size. The complete output of each run is in target/failover/. Build first, with
# `make failover ARGS=--help`.
#
#     SERVERS="corral apache-3.9" FAULTS="kill freeze cut-off leave" TREES="10000 1000000" \
#       TIMES=50 DELAYS=0 tests/bench/failover.sh
set -euo pipefail
cd "$(dirname "$0")/../.."
built=${CARGO_TARGET_DIR:-$PWD/target}/release
export CORRAL_BIN="${CORRAL_BIN:-$built/corral}"
logs=target/failover
mkdir -p "$logs"

# Prints "median / p99 / maximum" of the row that begins with $1.
figures() { awk -v row="$1" 'index($0, row) == 1 { print $(NF-2) " / " $(NF-1) " / " $NF }' "$2"; }
count() { sed -n "s/^$1: //p" "$2"; }

echo "$(git log -1 --format='%h of %cs'), $(nproc) cores; milliseconds, median / p99 / maximum"
echo
echo "| server | fault | znodes | syncs slower by | faults | clients of other members | clients of the leader | clients of other members, at its return | elections after its return |"
echo "|---|---|---:|---:|---:|---:|---:|---:|---:|"
for tree in ${TREES:-10000 1000000}; do
  for delay in ${DELAYS:-0}; do
    for fault in ${FAULTS:-kill freeze cut-off leave}; do
      for server in ${SERVERS:-corral apache-3.9}; do
        log="$logs/$server-$fault-$tree-$delay.log"
        CORRAL_TEST_SERVER="$server" "$built/failover-gap" --fault "$fault" --times "${TIMES:-50}" --tree "$tree" \
          --sync-delay "$delay" > "$log" 2>&1 || { echo "failed: see $log" >&2; continue; }
        echo "| $server | $fault | $tree | $delay ms | ${TIMES:-50} | $(figures 'of other members  ' "$log") |" \
          "$(figures 'of the leader' "$log") | $(figures 'of other members, at its return' "$log") |" \
          "$(count 'elections after its return' "$log") |"
      done
    done
  done
done
