#!/usr/bin/env bash
# Measures a migration from ZooKeeper 3.9.5 on three simulated hosts that keep their addresses. It
# prints the duration of the copy, the write latency on ZooKeeper's leader before, during and after
# the copy, and the longest write pause during each switch and each rollback.
#
# It uses ports 12181 to 12381 on 127.0.0.1 to 127.0.0.3. Run it by hand:
#
#     make build test-packages && ZNODES=1000000 ROUNDS=3 tests/tools/bench/migration.sh
set -euo pipefail
cd "$(dirname "$0")/../../.."

jars=$(tests/external/downloads/jars.sh)
HOSTS=$(mktemp -d)
export HOSTS PATH=$HOSTS/bin:$PATH
hosts=(127.0.0.{1,2,3})
mkdir "$HOSTS/bin"
ln -s "${CORRAL_BIN:-${CARGO_TARGET_DIR:-$PWD/target}/release/corral}" "$HOSTS/bin/corral"
for name in ssh sudo systemctl; do ln -s "$PWD/tests/external/clients/migration/host-command" "$HOSTS/bin/$name"; done

on_all() { for host in "${hosts[@]}"; do ssh "$host" "$@"; done; }
finish() {
  [ $? = 0 ] || tail "$HOSTS"/*/*.log >&2
  on_all 'systemctl kill corral; systemctl kill zookeeper'
  rm -r "$HOSTS"
}
trap finish EXIT

python3 -m venv "$HOSTS/kazoo"
"$HOSTS/kazoo/bin/pip" install --quiet --requirement tests/external/clients/kazoo/requirements.txt

# `snapCount` keeps ZooKeeper's periodic snapshots out of the measurements.
for id in 1 2 3; do
  directory=$HOSTS/$id
  mkdir "$directory" && ln -s . "$directory/conf" && echo "$id" > "$directory/myid"
  printf '%s\n' tickTime=2000 initLimit=30 syncLimit=5 snapCount=100000000 admin.enableServer=false \
    "dataDir=$directory" "clientPortAddress=127.0.0.$id" clientPort=12181 \
    server.{1=127.0.0.1,2=127.0.0.2,3=127.0.0.3}:12281:12381 \
    "corral.migrateFrom=$directory/zoo.cfg" corral.zookeeperPasswords=send > "$directory/zoo.cfg"
  echo "exec java -Xmx2g -cp '$jars/*' org.apache.zookeeper.server.quorum.QuorumPeerMain $directory/zoo.cfg" \
    > "$directory/zookeeper.start"
  echo "exec corral serve" > "$directory/corral.start"
done

# Repeats a command until it succeeds, for at most two minutes.
wait_until() {
  local deadline=$((SECONDS + 120))
  until "$@" 2> /dev/null; do
    if ((SECONDS > deadline)); then
      echo "timed out: $*" >&2
      exit 1
    fi
    sleep 0.1
  done
}

find_leader() {
  for leader in "${hosts[@]/%/:12181}"; do
    if [[ $(corral word srvr "$leader") == *'Mode: leader'* ]]; then return; fi
  done
  return 1
}

follows() { [[ $(ssh "$1" corral migrate --status) == following* ]]; }
measure_writes() { corral bench write --servers "$leader" --rate 1000 --znodes 100 --warmup 0 --seconds 20; }

# Runs `corral migrate` with these options, while a client writes continuously.
measure_pause() {
  "$HOSTS/kazoo/bin/python3" tests/tools/bench/longest_pause.py "$(IFS=,; echo "${hosts[*]/%/:12181}")" \
    corral migrate "$@" --via 'ssh {host} corral migrate' --start 'ssh {host} systemctl start zookeeper' "$HOSTS/1/zoo.cfg"
}

on_all systemctl start zookeeper
wait_until find_leader
corral bench write --servers "$leader" --rate 1000 --znodes "${ZNODES:-1000000}" --keep > /dev/null

echo "Before the copy"
measure_writes

echo "During the copy"
measure_writes &
sleep 1
ssh 127.0.0.1 systemctl start corral
TIMEFORMAT='copied in %1R s'
time wait_until follows 127.0.0.1
wait

echo "While Corral follows"
measure_writes

on_all systemctl start corral
for _ in $(seq "${ROUNDS:-3}"); do
  for host in "${hosts[@]}"; do wait_until follows "$host"; done
  echo "Switch"
  if measure_pause --switch --stop 'ssh {host} systemctl stop zookeeper'; then
    echo "Way back"
    measure_pause --back
  fi
done
