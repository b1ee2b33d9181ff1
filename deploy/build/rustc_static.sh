#!/usr/bin/env bash
# The RUSTC_WRAPPER of `static.sh --debug`. It passes each compiler call through, and compiles the
# server once more with STATIC_FLAGS into STATIC_BINARY, so that Cargo's own output is unchanged.
set -euo pipefail

if [[ " $* " == *" --crate-name corral "*" --crate-type bin "* ]]; then
    mapfile -t flags <<<"$STATIC_FLAGS"
    # node/build.rs requests a fixed load address, which would crash a static PIE at startup.
    command=("${@/#link-arg=-no-pie/link-arg=-static-pie}")
    "${command[@]/#--emit=*/--emit=link=$STATIC_BINARY}" "${flags[@]}" >&2
fi
exec "$@"
