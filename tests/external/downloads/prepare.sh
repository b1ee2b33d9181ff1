#!/usr/bin/env bash
# Installs and downloads what a group of tests needs besides Rust. The make targets call this.
#
#     prepare.sh zookeeper      ZooKeeper 3.9.5
#     prepare.sh clients        also the client libraries
#     prepare.sh integration    also what else `make test-integration` needs
#     prepare.sh all            the client libraries, and what else `make test-all` needs
set -euo pipefail
cd "$(dirname "$0")/../../.."
need=deploy/build/prerequisites.sh
downloads=tests/external/downloads

$need java python
$downloads/jars.sh >/dev/null
[ "$1" != zookeeper ] || exit 0

$need clients kerberos go
$downloads/c-client.sh >/dev/null

case $1 in
    integration)
        $need image members packages notices installation nextest
        $downloads/debian-image.sh >/dev/null
        ;;
    all)
        $need image members proxies monitoring browser strace qemu nextest
        for version in 3.4.14 3.5.9 3.6.3; do $downloads/jars.sh $version >/dev/null; done
        ;;
esac
