#!/usr/bin/env bash
# Warns if the server has changed since the commit of the PGO profile. Changed and renamed functions
# lose their counts, and the compiler does not tell how much that costs.
set -euo pipefail
cd "$(dirname "$0")/../.."
profile=deploy/build/corral.profdata

# The age is unknown outside of a clone, and for a profile that is not committed yet.
commit=$(git log -1 --format=%H -- $profile 2>/dev/null) && [ -n "$commit" ] || exit 0
git diff --quiet HEAD -- $profile || exit 0

changes=$(git diff --shortstat "$commit" -- Cargo.toml Cargo.lock {node,consensus,proto}/'*'.{rs,toml})
[ -z "$changes" ] ||
    echo "the PGO profile is older than the server (${changes# }): run make profile, or the build may be slower" >&2
