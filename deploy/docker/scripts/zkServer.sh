#!/bin/bash
# Stands in for ZooKeeper's zkServer.sh in the image, with the subcommands that containers use.
if [ "$1" = --config ]; then
    export ZOOCFGDIR=$2
    shift 2
fi

# Scripts such as java.env are read from this directory, even if zoo.cfg is elsewhere.
export ZOOCFGDIR=${ZOOCFGDIR:-${ZOO_CONF_DIR:-/conf}}

# The official image generates its default zoo.cfg from environment variables. Corral reads those
# variables directly.
if [ -n "$2" ] && [ "$2" != "${ZOO_CONF_DIR:-/conf}/zoo.cfg" ]; then
    case $2 in
        */*) ZOOCFG=$(realpath "$2") || exit ;;
        *) ZOOCFG=$2 ;;
    esac
    export ZOOCFG
fi

case $1 in
    start-foreground) exec /corral serve ;;
    status) /corral word srvr 2>/dev/null | grep '^Mode: ' || exec /corral health ;;
    stop) exec killall corral ;;
    version) exec /corral version ;;
    *)
        echo "usage: zkServer.sh [--config FOLDER] start-foreground|status|stop|version [ZOO_CFG]" >&2
        exit 2
        ;;
esac
