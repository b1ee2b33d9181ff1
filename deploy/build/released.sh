#!/usr/bin/env bash
# Builds the server of the first release for the tests of upgrades, and prints the path of the
# binary. It is built once, with the dependencies that the tests have compiled already. With --check
# it only tells whether this clone has the source.
set -euo pipefail
cd "$(dirname "$0")/../.."

# The first commit that counts as released. Later releases open its data, and work with its members.
commit=dd4e82473d7b24c1166b24b62c966fa6f00a4a9e

target=${CARGO_TARGET_DIR:-$PWD/target}
binary=$target/released/corral-${commit:0:7}
if [ ! -x "$binary" ]; then
    git cat-file -e "$commit^{commit}" 2>/dev/null || git fetch --quiet --depth 1 origin "$commit" 2>/dev/null ||
        { echo "this clone lacks commit $commit: run git fetch --unshallow" >&2; exit 1; }
    [ "${1:-}" != --check ] || exit 0
    echo "building the server of the first release; later runs reuse it" >&2
    sources=$target/released/sources
    rm -rf "$sources"
    mkdir -p "$sources"
    git archive "$commit" | tar -x -C "$sources"
    # Cargo fits today's versions of the dependencies, and today's build of RocksDB, to the old manifests.
    cp Cargo.lock "$sources"
    rocksdb="patch.crates-io.bindgen.path='$PWD/consensus/rocksdb_build'"
    export CARGO_TARGET_DIR=$target/released/target
    # A folder of its own, because cargo would replace the server under test. Links make the
    # compiled dependencies available there. The packages of this project have the same names in
    # both, so their links are removed.
    mkdir -p "$CARGO_TARGET_DIR/debug"
    for part in deps build .fingerprint; do
        [ ! -d "$target/debug/$part" ] || cp -al "$target/debug/$part" "$CARGO_TARGET_DIR/debug"
    done
    for package in proto machine consensus node tests bench heap base2histogram corral; do
        rm -rf "$CARGO_TARGET_DIR"/debug/{deps/lib,deps/,build/,.fingerprint/}"$package"-*
    done
    # The selected packages decide the features of the dependencies, so all are selected. The test
    # makes cargo build the server.
    (cd "$sources" && cargo test --quiet --config "$rocksdb" --workspace --test client --no-run) >&2
    mv "$CARGO_TARGET_DIR/debug/corral" "$binary.part"
    mv "$binary.part" "$binary"
    rm -rf "$sources" "$CARGO_TARGET_DIR"
fi
echo "$binary"
