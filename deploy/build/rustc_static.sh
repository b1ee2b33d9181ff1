#!/usr/bin/env bash
# Calls the compiler for static.sh, as RUSTC_WRAPPER. It compiles the server a second time, with
# STATIC_FLAGS and into STATIC_BINARY, so that Cargo's own output stays as it is.
set -euo pipefail

if [[ " $* " == *" --crate-name corral "*" --crate-type bin "* ]]; then
    mapfile -t flags <<<"$STATIC_FLAGS"
    # node/build.rs asks for a fixed address, with which a static PIE would crash at its start.
    command=("${@/#link-arg=-no-pie/link-arg=-static-pie}")
    "${command[@]/#--emit=*/--emit=link=$STATIC_BINARY}" "${flags[@]}" >&2
fi
exec "$@"
