#!/usr/bin/env bash
# Builds the server of the previous release for the upgrade tests, and prints the path of the
# binary. It is built once and kept in the cache.
#
#     previous_release.sh [--check]
#
# With --check, it only prints the commit, and fails unless its source or its binary is available.
set -euo pipefail
cd "$(dirname "$0")/../.."

commit=a0e53e52ed5ce7c7f626f7ad978714bd11ca2aa7
target=${CARGO_TARGET_DIR:-$PWD/target}
binary=${CORRAL_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/corral}/corral-${commit:0:7}
if [ ! -x "$binary" ]; then
    git cat-file -e "$commit^{commit}" 2>/dev/null || git fetch --quiet --depth 1 origin "$commit" 2>/dev/null ||
        { echo "this clone lacks commit $commit: run git fetch --unshallow" >&2; exit 1; }
fi
[ "${1:-}" != --check ] || { echo "$commit" && exit 0; }

if [ ! -x "$binary" ]; then
    echo "building the server of ${commit:0:7}; later runs reuse it" >&2
    sources=$target/released/sources
    rm -rf "$target/released"
    mkdir -p "$sources" "$(dirname "$binary")"

    # Use the current Cargo profile, so that the libraries of the development build are reused.
    # Cargo recompiles the rest, because the extracted files are newer.
    mkdir -p "$target/released/target/debug/deps"
    if [ -x "$target/debug/corral" ]; then
        cp -a "$target"/debug/{.fingerprint,build} "$target/released/target/debug"
        cp -a "$target"/debug/deps/lib* "$target/released/target/debug/deps"
    fi
    git archive "$commit" | tar --extract --touch --directory "$sources"
    sed -i '/^\[profile/,$d' "$sources/Cargo.toml"
    sed -n '/^\[profile/,$p' Cargo.toml >>"$sources/Cargo.toml"

    # Use a separate target directory, or Cargo would overwrite the server under test.
    export CARGO_TARGET_DIR=$target/released/target
    # Cargo runs in this checkout, so that it uses the current compiler flags.
    cargo build --quiet --manifest-path "$sources/Cargo.toml" --bin corral >&2

    mv "$CARGO_TARGET_DIR/debug/corral" "$binary.part"
    mv "$binary.part" "$binary"
    rm -rf "$target/released"
fi
echo "$binary"
