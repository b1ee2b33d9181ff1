#!/usr/bin/env bash
# Builds the images and packages that the `containers` test suite needs from a statically linked
# binary, and prints `export` commands with their names. The Makefile uses it like this:
#
#     source <(containers.sh BINARY [--basic])    --basic skips the images with Java, and the chart
set -euo pipefail

# `source` cannot see this script's exit status, so a failure prints the command `false`. It goes to
# a copy of standard output, because the builds below redirect the original.
exec 3>&1
trap 'echo false >&3' ERR

binary=$(realpath "$1")
cd "$(dirname "$0")/../../.."

packages=$(dirname "$binary")/packages
{
    docker version >/dev/null
    deploy/build/prerequisites.sh packages notices installation
    rm -rf "$packages"
    # The second revision is for the upgrade tests.
    for revision in 1 2; do deploy/packages/build.sh "$binary" "$packages" $revision >/dev/null; done &
    packing=$!
    deploy/docker/context.sh "$binary"
    docker build --quiet --tag corral:under-test deploy/docker/context
    docker build --quiet --tag corral:drop-in-under-test --target drop-in deploy/docker/context
    wait $packing || { echo "the packages could not be built" && false; }
} >&2

debian=$(tests/external/downloads/debian-image.sh)
printf 'export %s=%q\n' CORRAL_IMAGE corral:under-test CORRAL_DROP_IN_IMAGE corral:drop-in-under-test \
    CORRAL_DEBIAN_IMAGE "$debian" CORRAL_PACKAGES "$packages"
[ "${2:-}" != --basic ] || exit 0

{
    deploy/docker/add-zkcli.sh
    docker build --quiet --tag corral:zkcli-under-test deploy/docker/context
    tests/external/downloads/render-chart.sh >/dev/null
} >&2
zookeeper=$(tests/external/downloads/debian-image.sh zookeeperd)
printf 'export %s=%q\n' CORRAL_ZKCLI_IMAGE corral:zkcli-under-test CORRAL_DEBIAN_ZOOKEEPER_IMAGE "$zookeeper"
