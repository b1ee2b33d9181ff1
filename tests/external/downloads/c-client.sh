#!/usr/bin/env bash
# Builds ZooKeeper's C client with OpenSSL and Cyrus SASL once, and prints the directory with its
# library and headers. The test harness calls this. Debian's binary package supports
# neither TLS nor SASL, so the script builds from Debian's source package.
set -euo pipefail

cache=${CORRAL_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/corral}
directory=$cache/c-client-3.8-tls
constructor=$(realpath "$(dirname "$0")/c-client-init.c")

mkdir -p "$cache"
# Prevent two tests from building at the same time.
exec 9>"$directory.lock"
flock 9
if [ ! -d "$directory" ]; then
    echo "building ZooKeeper's C client with TLS and SASL, once" >&2
    work=$(mktemp -d "$cache/c-client.XXXXXX")
    trap 'rm -rf "$work"' EXIT
    cd "$work"

    # With its own source list and state, apt needs no root access and leaves the system alone.
    keyring=/usr/share/keyrings/debian-archive-keyring.gpg
    echo "deb-src [signed-by=$keyring] http://deb.debian.org/debian bookworm main" >sources.list
    mkdir -p lists/partial result
    apt=(apt-get -qq -o Dir::Etc::SourceList="$work/sources.list" -o Dir::Etc::SourceParts=-
        -o Dir::State::Lists="$work/lists" -o Dir::Cache="$work" -o APT::Sandbox::User="$(id -un)")
    "${apt[@]}" update >&2
    "${apt[@]}" source --download-only zookeeper >/dev/null
    tar --extract --file zookeeper_*.orig.tar.gz --strip-components 1 --no-same-owner

    client=zookeeper-client/zookeeper-client-c
    java -cp /usr/share/java/zookeeper-jute.jar org.apache.jute.compiler.generated.Rcc -l c \
        zookeeper-jute/src/main/resources/zookeeper.jute >&2
    printf '#define %s\n' 'PACKAGE_STRING "zookeeper C client 3.8"' \
        HAVE_{SYS_{SOCKET,TIME,UTSNAME}_H,NETINET_IN_H,ARPA_INET_H,NETDB_H,UNISTD_H,POLL,GETPWUID_R} >config.h
    cc -c -w -DTHREADED -DHAVE_CYRUS_SASL_H -DHAVE_OPENSSL_H -D_GNU_SOURCE -I. -I$client/{include,src} \
        "$constructor" zookeeper.jute.c $client/src/{recordio,zk_log,zk_hashtable,addrvec,mt_adaptor,zk_sasl}.c \
        $client/src/hashtable/hashtable{,_itr}.c

    ar rcs result/libzookeeper.a ./*.o
    cp zookeeper.jute.h $client/include/*.h result
    mv result "$directory"
fi
echo "$directory"
