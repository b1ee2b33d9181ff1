#!/usr/bin/env bash
# Runs go-zookeeper's own tests against ZooKeeper 3.9.5 and Corral, and prints a table of results.
# It fails if a test passes only against ZooKeeper. `make check-release` calls this.
#
#     run.sh CORRAL_BINARY
set -euo pipefail
corral=$(realpath "$1")
"$(dirname "$0")/../../downloads/prepare.sh" clients
jars=$("$(dirname "$0")/../../downloads/jars.sh")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# The tests wait for their servers with `srvr`. The packaged client cannot parse the date format and
# the fractional average latency that ZooKeeper 3.9.5 prints there, so patch a copy to accept both.
cp -RL /usr/share/gocode/src/github.com/samuel/go-zookeeper/zk "$work/zk"
sed -i -e 's|\\d\\d/\\d\\d/\\d\\d\\d\\d|[0-9/-]{10}|' \
    -e 's|max: (\\d+)/(\\d+)|&[.0-9]*|' \
    -e '/buildTime, err :=/a if err != nil { buildTime, err = time.Parse("2006-01-02 15:04 MST", match[1]) }' \
    "$work/zk/flw.go"

# One test reads from one member what it has just written through another. Neither server guarantees
# that without a `sync`.
sed -i '/zk2.Get("\/gozk-test")/i zk2.Sync("/gozk-test")' "$work/zk/cluster_test.go"
(cd "$work/zk" && GO111MODULE=off go test -vet=off -c -o "$work/tests")

# The tests start each server with `java -jar JAR server ZOO_CFG`, so a script takes Java's place.
mkdir -p "$work"/{zookeeper,corral,contrib/fatjar}
touch "$work/contrib/fatjar/zookeeper-0-fatjar.jar"
export JVMFLAGS='-Dzookeeper.4lw.commands.whitelist=* -Dzookeeper.admin.enableServer=false'
printf "#!/bin/bash\nexec %q -XX:TieredStopAtLevel=1 \$JVMFLAGS -cp %q %s \"\$4\"\n" \
    "$(command -v java)" "$jars/*:/usr/share/java/commons-io.jar" org.apache.zookeeper.server.quorum.QuorumPeerMain >"$work/zookeeper/java"
printf "#!/bin/bash\nexec %q serve \"\$4\"\n" "$corral" >"$work/corral/java"
chmod +x "$work"/*/java

# Runs one test, and prints its result. Each test gets its own network namespace, because it picks
# ports at random, and its own PID namespace, so that its servers end with it.
result() {
    local server=$1 test=$2
    PATH=$work/$server:$PATH ZOOKEEPER_PATH=$work TMPDIR=$work unshare --map-root-user --net --pid --fork --kill-child \
        sh -c 'ip link set lo up && exec "$@"' - "$work/tests" -test.v -test.timeout 2m -test.run "^$test\$" \
        >"$work/$server.log" 2>&1 || { echo FAIL && return; }
    sed -n 's/^--- \([A-Z]*\):.*/\1/p' "$work/$server.log"
}

if [ "$(result zookeeper TestCreate)" != PASS ]; then
    tail -n 40 "$work/zookeeper.log" >&2
    echo "the simplest test fails against ZooKeeper, so a comparison would prove nothing" >&2
    exit 1
fi

status=0
printf '%-36s %-10s %s\n' test ZooKeeper Corral
for test in $("$work/tests" -test.list '^Test'); do
    theirs=$(result zookeeper "$test")
    ours=$(result corral "$test")
    printf '%-36s %-10s %s\n' "$test" "$theirs" "$ours"
    if [ "$theirs" = PASS ] && [ "$ours" != PASS ]; then
        tail -n 40 "$work/corral.log" >&2
        status=1
    fi
done
exit $status
