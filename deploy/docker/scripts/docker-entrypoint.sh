#!/bin/bash
# Runs a program of the image, or else a command of Corral, such as `serve`.
if [ $# -gt 0 ] && type -P -- "$1" >/dev/null; then
    exec "$@"
fi
exec /corral "$@"
