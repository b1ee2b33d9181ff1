#!/usr/bin/env bash
# Builds target/static/corral, which needs no shared library. The arguments are options for cargo.
set -euo pipefail
cd "$(dirname "$0")/../.."

glibc=$(getconf GNU_LIBC_VERSION | cut -d' ' -f2)
if ! printf '%s\n' 2.34 "$glibc" | sort --version-sort --check=quiet; then
    echo "a static binary needs glibc 2.34 or newer on this host to resolve names; it has $glibc" >&2
    exit 1
fi

for archive in libc.a libstdc++.a; do
    # The compiler prints the bare name of a file that it does not find.
    if [ "$("${CXX:-c++}" -print-file-name=$archive)" = $archive ]; then
        echo "a static binary needs $archive: dnf install glibc-static libstdc++-static, or apt-get install g++" >&2
        exit 1
    fi
done

target=${CARGO_TARGET_DIR:-$PWD/target}
mkdir -p "$target/static"
# RocksDB asks for the shared C++ library. The linker takes the archive if it finds that first.
ln -sf "$("${CXX:-c++}" -print-file-name=libstdc++.a)" "$target/static"
cargo "$@" rustc --locked --release -p corral --bin corral -- \
    -Ctarget-feature=+crt-static -Clink-arg=-Wl,--build-id=sha1 -L "native=$target/static"
install "$target/release/corral" "$target/static/corral"
