#!/usr/bin/env bash
# Builds the server of an earlier release for the upgrade tests, and prints the path of the binary.
# Each release is built once and kept in the cache.
#
#     released.sh [--check] first|second|third|fourth|fifth|sixth|previous
#
# With --check, it only prints the commit, and fails unless its source or its binary is available.
set -euo pipefail
cd "$(dirname "$0")/../.."

# Later releases must open the data of these builds, and interoperate with their members.
case ${!#} in
    first) commit=dd4e82473d7b24c1166b24b62c966fa6f00a4a9e ;;
    second) commit=d418bb7210a15b49d7c81443a2ac6da711a555d6 ;;
    third) commit=812f0ac7ad2f05f17bacfb37418b4c06ecda2b8f ;;
    fourth) commit=4bcfed4dea35deac314638bf9ab7d4c27b9be2be ;;
    fifth) commit=162448b9ae2fe98c28ea28e669ea396bfd3ec276 ;;
    sixth) commit=941aa47d1725249d129d68c9d5dc4905a2313124 ;;
    previous) commit=0fde538aa555534e4a5b090c90e49c0d7941ea57 ;;
    *) echo "usage: released.sh [--check] first|second|third|fourth|fifth|sixth|previous" >&2 && exit 2 ;;
esac

target=${CARGO_TARGET_DIR:-$PWD/target}
binary=${CORRAL_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/corral}/corral-${commit:0:7}
if [ ! -x "$binary" ]; then
    git cat-file -e "$commit^{commit}" 2>/dev/null || git fetch --quiet --depth 1 origin "$commit" 2>/dev/null ||
        { echo "this clone lacks commit $commit: run git fetch --unshallow" >&2; exit 1; }
fi
[ "$1" != --check ] || { echo "$commit" && exit 0; }

if [ ! -x "$binary" ]; then
    echo "building the server of ${commit:0:7}; later runs reuse it" >&2
    [ "$1" != first ] || deploy/build/prerequisites.sh first-release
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

    rocksdb=()
    if [ ! -d "$sources/consensus/rocksdb_build" ]; then
        rocksdb=(--config "patch.crates-io.bindgen.path='$PWD/consensus/rocksdb_build'")
    fi

    # Use a separate target directory, or Cargo would overwrite the server under test.
    export CARGO_TARGET_DIR=$target/released/target
    # Cargo runs in this checkout, so that it uses the current compiler flags.
    cargo build --quiet --config .cargo/unoptimized.toml "${rocksdb[@]}" \
        --manifest-path "$sources/Cargo.toml" --bin corral >&2

    mv "$CARGO_TARGET_DIR/debug/corral" "$binary.part"
    mv "$binary.part" "$binary"
    rm -rf "$target/released"
fi
echo "$binary"
