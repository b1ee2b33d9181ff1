#!/usr/bin/env bash
# Adds the jars and the Java runtime for zkCli.sh to the build context that context.sh has prepared.
# `make image-zkcli` calls this.
set -euo pipefail
cd "$(dirname "$0")"
../build/prerequisites.sh java

files=context/files
jlink --output $files/opt/java --no-header-files --no-man-pages --strip-java-debug-attributes \
    --add-modules java.management,java.naming,java.security.jgss,jdk.crypto.ec,jdk.unsupported

# Netty is needed for TLS.
jars=(
    /usr/share/java/{zookeeper,zookeeper-jute,commons-cli,commons-io,slf4j-api,slf4j-nop,jctools-core}.jar
    /usr/share/java/netty-{buffer,codec,common,handler,resolver,transport}.jar
    /usr/share/java/netty-transport-native-{epoll,unix-common}.jar
)
install -D -m 644 -t $files/opt/zookeeper/lib "${jars[@]}"

mapfile -t libraries < <(find $files/opt/java -name '*.so' -exec ldd {} + | sed -n 's|.* => \(/[^ ]*\) .*|\1|p' |
    grep -v /opt/java/ | sort -u)
for library in "${libraries[@]}"; do install -D "$library" "$files$library"; done
../build/notices.py system $files/usr/share/doc/corral/third-party "$(command -v jlink)" \
    "${jars[@]}" "${libraries[@]}"
chmod -R a+rX context
