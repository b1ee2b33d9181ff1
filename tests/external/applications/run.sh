#!/usr/bin/env bash
# Installs the applications, and runs main.py as root to take them through the faults.
# `make check-applications` calls this. The arguments are passed to main.py.
set -euo pipefail
cd "$(dirname "$0")/../../.."

deploy/build/prerequisites.sh java python members network applications
original_jars=$(tests/external/downloads/jars.sh)
# Use Patroni's virtual environment, which has the PostgreSQL client that its driver imports.
python=$(tests/external/applications/install.sh patroni)/bin/python3

target=${CARGO_TARGET_DIR:-$PWD/target}
mkdir -p "$target/applications"
cc -shared -fPIC -O2 -o "$target/applications/disk_faults.so" tests/harness/disk_faults.c -ldl

# The Netty jars that come with ZooKeeper lack classes for TLS, so Debian's take their place.
jars=$target/applications/jars
mkdir -p "$jars"
find "$original_jars" -name '*.jar' ! -name 'netty-*' -exec ln -sf -t "$jars" {} +
ln -sf -t "$jars" \
    /usr/share/java/netty-{buffer,codec,common,handler,resolver,transport{,-native-epoll,-native-unix-common}}.jar

root=()
[ "$(id -u)" = 0 ] || root=(sudo)
environment=(
    "CORRAL_BIN=$(realpath "${CORRAL_BIN:-$target/release/corral}")" "ZOOKEEPER_JARS=$jars"
    "DISK_FAULTS_LIBRARY=$target/applications/disk_faults.so" "PYTHONPATH=$PWD/tests/tools/bench/fault_table"
)

# Install the packages before `sudo`, so that the cache remains owned by the user.
packages=$(env "${environment[@]}" "$python" -B tests/external/applications/main.py --list-packages "$@")
for package in $packages; do
    directory=$(tests/external/applications/install.sh "$package")
    environment+=("${package^^}_PACKAGE=$directory")
done

exec "${root[@]}" env "${environment[@]}" \
    "$python" -B tests/external/applications/main.py --output "$target/applications" "$@"
