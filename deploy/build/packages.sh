#!/usr/bin/env bash
# Installs missing Debian packages: `packages.sh build` those for the build, and `image`, `test` or
# `go` also those for that purpose. If none is missing, it does nothing and needs no root access.
set -euo pipefail

missing=()
need() { # need PACKAGE TEST...: the package, unless the test succeeds
    local package=$1
    shift
    "$@" >/dev/null 2>&1 || missing+=("$package")
}
# bindgen needs the C interface, libclang. libclang-cpp is another library.
has_libclang() { compgen -G '/usr/lib/llvm-*/lib/libclang[.-][!c]*' || ldconfig -p | grep -q 'libclang[.-][^c]'; }
has_venv() { python3 -c 'import venv, ensurepip'; }

need libclang-dev has_libclang
need protobuf-compiler command -v protoc
case ${1:-build} in
    image | test)
        need busybox-static command -v busybox
        need netcat-openbsd command -v nc.openbsd
        ;;
    go)
        need golang-go command -v go
        need golang-github-samuel-go-zookeeper-dev test -d /usr/share/gocode/src/github.com/samuel/go-zookeeper
        need iproute2 command -v ip
        ;;
esac
if [ "${1:-build}" = test ]; then
    need zookeeper test -x /usr/share/zookeeper/bin/zkCli.sh
    # Includes the Java runtime.
    need default-jdk-headless command -v javac
    need python3-venv has_venv
    # The C client: headers and library.
    need libzookeeper-mt-dev test -e /usr/include/zookeeper/zookeeper.h
fi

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
