#!/usr/bin/env bash
# Installs what the table of faults needs, and runs it as root. The arguments are those of main.py.
set -euo pipefail
cd "$(dirname "$0")/../../../.."

deploy/build/prerequisites.sh java python network
cache=${CORRAL_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/corral}
kazoo=$(grep '^kazoo==' tests/external/clients/kazoo/requirements.txt)
venv=$cache/${kazoo/==/-}
if ! "$venv/bin/python3" -c 'import kazoo' 2>/dev/null; then
    python3 -m venv --clear "$venv"
    "$venv/bin/pip" install --quiet --disable-pip-version-check "$kazoo"
fi

target=${CARGO_TARGET_DIR:-$PWD/target}
mkdir -p "$target/tmp"
cc -shared -fPIC -O2 -o "$target/tmp/disk_faults.so" tests/harness/disk_faults.c -ldl
root=()
[ "$(id -u)" = 0 ] || root=(sudo)
exec "${root[@]}" env "CORRAL_BIN=${CORRAL_BIN:-$target/release/corral}" "ZOOKEEPER_JARS=$(tests/external/downloads/jars.sh)" \
    "DISK_FAULTS_LIBRARY=$target/tmp/disk_faults.so" \
    "$venv/bin/python3" -B tests/tools/bench/fault_table/main.py --output "$target/fault-table" "$@"
