#!/bin/bash
# Runs Apache ZooKeeper's command-line client. Only the image corral:zkcli has Java for it.
if [ ! -d /opt/java ]; then
    echo "this image has no Java: use the image corral:zkcli" >&2
    exit 127
fi
# shellcheck disable=SC2086 # each variable holds several flags
exec /opt/java/bin/java -Xmx256m -XX:-UsePerfData -Dfile.encoding=UTF-8 -cp '/opt/zookeeper/lib/*' \
    $CLIENT_JVMFLAGS $JVMFLAGS org.apache.zookeeper.ZooKeeperMain "$@"
