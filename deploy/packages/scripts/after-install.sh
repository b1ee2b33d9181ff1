#!/bin/sh
# Runs after the .deb or .rpm is installed or upgraded. It creates the user `corral`, adopts the
# configuration of an installed ZooKeeper, and restarts the member if it is running.
set -e

getent passwd corral >/dev/null ||
    useradd --system --user-group --home-dir /var/lib/corral --shell /usr/sbin/nologin corral

# Do this only on the first installation. ZooKeeper may be installed later for its zkCli.sh, and its
# configuration must not replace that of a running member.
if [ ! -d /var/lib/corral ]; then
    install -d -o corral -g corral -m 750 /var/lib/corral
    old=/etc/zookeeper/conf/zoo.cfg
    # ZooKeeper's sample configuration, which Debian installs, would lose all data at the next boot.
    if grep -Eqs '^[[:space:]]*dataDir[[:space:]=:]+/tmp/' $old &&
        ! grep -Eq '^[[:space:]]*(server\.|dynamicConfigFile)' $old; then
        echo "Corral reads /etc/corral/zoo.cfg, because $old keeps a single server's data in /tmp."
    elif [ -f $old ]; then
        ln -sfn /etc/zookeeper/conf /etc/corral/zookeeper
        echo "Corral reads /etc/zookeeper/conf/zoo.cfg. For its own file, delete the link /etc/corral/zookeeper."
        # Run as `zookeeper`, which owns the directories and key stores in that configuration.
        if getent passwd zookeeper >/dev/null; then
            for unit in corral corral-backup; do
                mkdir -p /etc/systemd/system/$unit.service.d
                printf '[Service]\nUser=zookeeper\n' >/etc/systemd/system/$unit.service.d/zookeeper.conf
            done
        fi
    fi
    echo "Start Corral with: systemctl enable --now corral"
fi

if [ -d /run/systemd/system ]; then
    systemctl daemon-reload
    systemctl try-restart corral.service
fi
