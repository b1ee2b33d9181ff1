#!/usr/bin/env bash
# Tests the chart on a cluster of its own. Usage: run.sh BINARY [SCENARIO…]
set -euo pipefail
binary=$(realpath "$1")
cd "$(dirname "$0")/../../.."
folder=${CORRAL_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/corral}/kubernetes
cluster() { tests/external/kubernetes/cluster.sh "$folder" "$@"; }

deploy/build/prerequisites.sh java clients kubernetes
jars=$(tests/external/downloads/jars.sh)
deploy/docker/context.sh "$binary"
docker build --quiet --tag corral:on-cluster deploy/docker/context
# The image of the previous release is the same, but has the server of that release.
images=(corral:on-cluster{,-java})
if [ $# = 1 ] || [[ " ${*:2} " == *" previous_release "* ]]; then
    mkdir -p "$folder/previous"
    install --strip "$(deploy/build/released.sh previous)" "$folder/previous/corral"
    printf '%s\n' 'FROM corral:on-cluster' 'COPY corral /corral' >"$folder/previous/Dockerfile"
    docker build --quiet --tag corral:on-cluster-previous "$folder/previous"
    images+=(corral:on-cluster-previous)
fi
# Rollouts change to the image with Java. With Debian's jars it also runs ZooKeeper.
deploy/docker/add-zkcli.sh
cp /usr/share/java/{metrics-core,snappy-java}.jar deploy/docker/context/files/opt/zookeeper/lib
docker build --quiet --tag corral:on-cluster-java deploy/docker/context
python3 -m venv "$folder/python"
"$folder/python/bin/pip" install --quiet --disable-pip-version-check --requirement tests/external/clients/kazoo/requirements.txt
javac -cp "$jars/*" -d "$folder/java" tests/external/kubernetes/Writer.java

# A run that was killed has left its cluster.
cluster down
cluster up
trap 'cluster down' EXIT
for image in "${images[@]}"; do cluster load "$image"; done
CORRAL_BIN=$binary CLASSPATH="$folder/java:$jars/*" cluster run "$folder/python/bin/python" -B tests/external/kubernetes/scenarios.py "${@:2}"
