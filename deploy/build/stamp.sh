#!/usr/bin/env bash
# Writes the version of this checkout into a compiled server, at the place that node/source_version
# has reserved. Compiling it in would optimize the whole program again after each commit or tag.
# Usage: stamp.sh BINARY
set -euo pipefail
export LC_ALL=C

binary=$1
if [ ! -e "$binary" ]; then
    echo "Cargo has not put the server at $binary, so it keeps the version of its last compilation" >&2
    exit 0
fi
stamp=$(printf 'corral-version=%-96s' "$("$(dirname "$0")/version.sh")")
! grep --quiet --text --fixed-strings "$stamp" "$binary" || exit 0

# A copy is changed, because the server may be running.
offsets=$(grep --text --byte-offset --only-matching 'corral-version=[0-9]' "$binary" | cut -d: -f1)
cp "$binary" "$binary.stamped"
for offset in $offsets; do
    printf %s "$stamp" | dd of="$binary.stamped" bs=1 seek="$offset" conv=notrunc status=none
done
mv "$binary.stamped" "$binary"
