#!/usr/bin/env bash
# Installs the Debian packages that are missing for these purposes: image, java, packages, test,
# installation, go. If none is missing, it does nothing and needs no root access.
set -euo pipefail

missing=()
need() { # need PACKAGE TEST...: the package, unless the test succeeds
    local package=$1
    shift
    "$@" >/dev/null 2>&1 || missing+=("$package")
}

for purpose in "$@"; do
    case $purpose in
        image)
            need busybox-static command -v busybox
            need netcat-openbsd command -v nc.openbsd
            ;;
        java)
            need zookeeper test -x /usr/share/zookeeper/bin/zkCli.sh
            need default-jdk-headless command -v javac
            ;;
        packages)
            need dpkg command -v dpkg-deb
            need rpm command -v rpmbuild
            ;;
        test)
            need python3-venv python3 -c 'import venv, ensurepip'
            need curl command -v curl
            # The C client: headers and library.
            need libzookeeper-mt-dev test -e /usr/include/zookeeper/zookeeper.h
            # The first release needs it to build.
            need protobuf-compiler command -v protoc
            ;;
        installation)
            need debootstrap test -x /usr/sbin/debootstrap
            ;;
        go)
            need golang-go command -v go
            need golang-github-samuel-go-zookeeper-dev test -d /usr/share/gocode/src/github.com/samuel/go-zookeeper
            need iproute2 command -v ip
            ;;
    esac
done

[ ${#missing[@]} -gt 0 ] || exit 0
if ! command -v apt-get >/dev/null; then
    echo "missing packages: ${missing[*]}; apt-get was not found, install them by hand" >&2
    exit 1
fi
echo "installing ${missing[*]}" >&2
root=()
[ "$(id -u)" = 0 ] || root=(sudo)
export DEBIAN_FRONTEND=noninteractive
"${root[@]}" apt-get update -qq
"${root[@]}" env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${missing[@]}" >&2
