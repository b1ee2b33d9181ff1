#!/bin/sh
# Runs before the .deb or .rpm is removed, and stops the member unless this is an upgrade. The data,
# the backups and the user that owns them are kept.
set -e

# The argument is `remove` from dpkg, and the number of remaining versions from rpm.
case $1 in
    remove | 0) [ ! -d /run/systemd/system ] || systemctl disable --now corral.service corral-backup.timer ;;
esac
