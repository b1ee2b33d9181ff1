#!/usr/bin/env bash
# Tests the Helm chart on a throwaway Kubernetes cluster. `make check-kubernetes` calls this. It
# builds the images, starts the cluster with cluster.sh, and runs scenarios.py on it.
#
#     run.sh BINARY [SCENARIO…]
set -euo pipefail
binary=$(realpath "$1")
cd "$(dirname "$0")/../../.."
directory=${CORRAL_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/corral}/kubernetes
cluster() { tests/external/kubernetes/cluster.sh "$directory" "$@"; }

deploy/build/prerequisites.sh java clients kubernetes
jars=$(tests/external/downloads/jars.sh)
deploy/docker/context.sh "$binary"
docker build --quiet --tag corral:on-cluster deploy/docker/context

# The previous release's image is the current one with that release's server binary.
images=(corral:on-cluster{,-java})
if [ $# = 1 ] || [[ " ${*:2} " == *" previous_release "* ]]; then
    mkdir -p "$directory/previous"
    install --strip "$(deploy/build/previous_release.sh)" "$directory/previous/corral"
    printf '%s\n' 'FROM corral:on-cluster' 'COPY corral /corral' >"$directory/previous/Dockerfile"
    docker build --quiet --tag corral:on-cluster-previous "$directory/previous"
    images+=(corral:on-cluster-previous)
fi

# The rollouts switch to the image with Java. With Debian's jars added, it can also run ZooKeeper.
deploy/docker/add-zkcli.sh
cp /usr/share/java/{metrics-core,snappy-java}.jar deploy/docker/context/files/opt/zookeeper/lib
docker build --quiet --tag corral:on-cluster-java deploy/docker/context

python3 -m venv "$directory/python"
"$directory/python/bin/pip" install --quiet --disable-pip-version-check \
    --requirement tests/external/clients/kazoo/requirements.txt
javac -cp "$jars/*" -d "$directory/java" tests/external/kubernetes/Writer.java

# A run that was killed may have left its cluster behind.
cluster down
cluster up
trap 'cluster down' EXIT
for image in "${images[@]}"; do cluster load "$image"; done
CORRAL_BIN=$binary CLASSPATH="$directory/java:$jars/*" \
    cluster run "$directory/python/bin/python" -B tests/external/kubernetes/scenarios.py "${@:2}"
