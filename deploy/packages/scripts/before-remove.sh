#!/bin/sh
# Stops the member, unless the package is upgraded. Data, backups and their user stay.
set -e

# The argument is `remove` from dpkg, and the number of remaining versions from rpm.
case $1 in
    remove | 0) [ ! -d /run/systemd/system ] || systemctl disable --now corral.service corral-backup.timer ;;
esac
