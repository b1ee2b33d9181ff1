#!/usr/bin/env bash
# Measures how long `corral migrate` takes to copy the tree of a running ZooKeeper 3.9.5, and the
# latency of writes at ZooKeeper's leader before, during and after the copy. Uses the ports 12181 to
# 12384 on loopback.
#
#     make build test-packages && ZNODES=1000000 tests/bench/migration.sh
set -euo pipefail
cd "$(dirname "$0")/../.."
corral=${CORRAL_BIN:-${CARGO_TARGET_DIR:-$PWD/target}/release/corral}
jars=$(tests/packages/jars.sh)
folder=$(mktemp -d)
trap 'jobs -p | xargs -r kill || true; wait; rm -r "$folder"' EXIT

# Writes the files of the server $1, with the remaining arguments as the ids of its ensemble.
# `snapCount` keeps ZooKeeper's periodic snapshots out of the measurements.
configure() {
  mkdir "$folder/$1"
  echo "$1" > "$folder/$1/myid"
  {
    printf '%s\n' tickTime=2000 initLimit=30 syncLimit=5 snapCount=100000000 admin.enableServer=false \
      "dataDir=$folder/$1" clientPortAddress=127.0.0.1 "clientPort=1218$1"
    for member in "${@:2}"; do echo "server.$member=127.0.0.1:1228$member:1238$member"; done
  } > "$folder/$1.cfg"
}

# Repeats a command until it succeeds, for at most two minutes.
wait_until() {
  local deadline=$((SECONDS + 120))
  until "$@" 2> /dev/null; do
    if ((SECONDS > deadline)); then
      echo "timed out: $*" >&2
      tail "$folder"/*.log >&2
      exit 1
    fi
    sleep 0.1
  done
}

find_leader() {
  for leader in 127.0.0.1:1218{1,2,3}; do
    if [[ $("$corral" word srvr "$leader") == *'Mode: leader'* ]]; then return; fi
  done
  return 1
}

migration_status() { "$corral" migrate --status "$folder/4.cfg"; }
is_following() { [[ $(migration_status) == following*'digest equal'* ]]; }
measure_writes() { "$corral" bench write --servers "$leader" --rate 1000 --znodes 100 --warmup 0 --seconds 20; }

for id in 1 2 3; do
  configure "$id" 1 2 3
  java -Xmx2g -cp "$jars/*" org.apache.zookeeper.server.quorum.QuorumPeerMain "$folder/$id.cfg" \
    > "$folder/$id.log" 2>&1 &
done
configure 4 4
wait_until find_leader
"$corral" bench write --servers "$leader" --rate 1000 --znodes "${ZNODES:-1000000}" --keep > /dev/null

echo "Before the copy"
measure_writes

echo "During the copy"
measure_writes &
writer=$!
sleep 1
"$corral" migrate --from "$folder/1.cfg" "$folder/4.cfg" > "$folder/4.log" 2>&1 &
TIMEFORMAT='copied in %1R s'
time wait_until is_following
migration_status
wait "$writer"

echo "While Corral follows"
measure_writes
