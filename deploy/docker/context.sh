#!/usr/bin/env bash
# Prepares deploy/docker/context, from which `docker build` creates the image without pulling
# anything. `make image` and the Dockerfile's build stage call this.
#
#     context.sh [BINARY]    `corral-kerberos` must be in the same directory as BINARY
#
# The context contains the programs built on this host, the shells and scripts that existing
# manifests rely on, their libraries and licences, and the later stages of the Dockerfile.
set -euo pipefail
cd "$(dirname "$0")/../.."

binary=${1:-${CARGO_TARGET_DIR:-target}/release/corral}
kerberos=$(dirname "$binary")/corral-kerberos
context=deploy/docker/context
user=1000 # as in ZooKeeper's official image

for program in "$binary" "$kerberos"; do
    [ -x "$program" ] || { echo "$program does not exist: run \`make build\` first" >&2; exit 1; }
done

rm -rf "$context"
files=$context/files
mkdir -p "$files/etc" "$files/tmp" "$context"/volumes/{conf,data,datalog,bitnami/zookeeper/data} \
    "$context"/volumes/{var/lib/zookeeper/{data,log},opt/zookeeper-3.4.13/data}
chmod 1777 "$files/tmp"
strip -o "$files/corral" "$binary"
strip -o "$files/corral-kerberos" "$kerberos"
chmod 755 "$files"/{corral,corral-kerberos}

deploy/build/prerequisites.sh image notices
install -D -t "$files/bin" "$(command -v bash)" "$(command -v busybox)" deploy/docker/scripts/zk*.sh
install deploy/docker/scripts/docker-entrypoint.sh "$files"
# Health checks use `nc -z`, which busybox lacks. The busybox shell would prefer its built-in `nc`.
install "$(command -v nc.openbsd)" "$files/bin/nc"
ln -s bash "$files/bin/sh"
for program in $(busybox --list); do
    [ -e "$files/bin/$program" ] || ln -s busybox "$files/bin/$program"
done

mkdir -p "$files/usr" "$files/opt/bitnami/scripts/zookeeper"
ln -s /bin "$files/usr/bin"
ln -s /corral "$files/bin/corral"
# Bitnami's chart calls these.
ln -s /docker-entrypoint.sh "$files/entrypoint.sh"
ln -s /bin/zkOk.sh "$files/opt/bitnami/scripts/zookeeper/healthcheck.sh"
printf '%s\n' '#!/bin/sh' 'exec /corral serve' >"$files/run.sh"
chmod 755 "$files/run.sh"

# Copies a library, or the target of a link, to the path where the loader looks for it.
library() {
    mkdir -p "$files$(dirname "$1")"
    cp --dereference "$1" "$files$1"
}

# `corral-kerberos` loads this library at run time, so ldd does not list it.
gssapi=$("${CXX:-c++}" -print-file-name=libgssapi_krb5.so.2)
gssapi=$(realpath "$(dirname "$gssapi")")/libgssapi_krb5.so.2
# ldd fails for a static binary, which has no libraries.
mapfile -t libraries < <(ldd "$binary" "$kerberos" "$gssapi" "$files"/bin/{bash,busybox,nc} 2>/dev/null |
    grep -v ':$' | grep -oE '/[^ ]+' | sort -u || true)
libraries+=("$gssapi")
for path in "${libraries[@]}"; do
    library "$path"
    # Before 2.34, glibc resolves names with libraries that ldd does not list.
    case $path in
        */libc.so.*)
            for name in libnss_dns.so.2 libnss_files.so.2 libresolv.so.2; do
                if [ -e "$(dirname "$path")/$name" ]; then library "$(dirname "$path")/$name"; fi
            done
            ;;
    esac
done

install -D -m 644 -t "$files/usr/share/doc/corral" LICENSE
notices=$files/usr/share/doc/corral/third-party
deploy/build/notices.py server "$notices" "$binary"
mapfile -t programs < <(command -v bash busybox nc.openbsd)
deploy/build/notices.py system "$notices" "${programs[@]}" "${libraries[@]}"

echo "hosts: files dns" > "$files/etc/nsswitch.conf"
printf '%s\n' "root:x:0:0:root:/:" "corral:x:$user:$user:corral:/data:" > "$files/etc/passwd"
printf '%s\n' "root:x:0:" "corral:x:$user:" > "$files/etc/group"

# The image's user must be able to read the files, whatever the umask on this host.
chmod -R a+rX "$context"
chmod -R g+w "$context/volumes"

# Keep the Dockerfile's later stages, and let them copy from the context instead of the build stage.
sed -e '/^FROM scratch/,$!d' -e 's|--from=build ||; s|/corral/deploy/docker/context/||' \
    deploy/docker/Dockerfile >"$context/Dockerfile"
