#!/bin/bash
# The image's entry point. If the first argument names a program in the image, it runs that program.
# Otherwise the arguments are a Corral command, such as `serve`.
if [ $# -gt 0 ] && type -P -- "$1" >/dev/null; then
    exec "$@"
fi
exec /corral "$@"
