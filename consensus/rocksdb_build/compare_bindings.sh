#!/usr/bin/env bash
# Compares the bindings that this crate writes for RocksDB with those of the real bindgen. Both must
# have the same names, and the compiler must find the same signatures, constants and layouts.
set -euo pipefail
cd "$(dirname "$0")/../.."
deploy/build/prerequisites.sh bindgen
PATH=$PATH:${CORRAL_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/corral}/tools/bin

work=$(mktemp -d)
trap 'rm -r "$work"' EXIT
built=$(cargo test --locked --workspace --no-run --message-format=json-render-diagnostics)
out_dir=$(grep '"build-script-executed".*#librocksdb-sys@' <<<"$built" | sed 's/.*"out_dir":"\([^"]*\)".*/\1/')
sources=$(grep -m 1 -o '"manifest_path":"[^"]*/librocksdb-sys-[^/"]*' <<<"$built" | cut -d'"' -f4)
header=$sources/rocksdb/include/rocksdb/c.h
cp "$out_dir/bindings.rs" "$work/ours.rs"
bindgen "$header" --allowlist-file '.*/rocksdb/c[.]h' --ctypes-prefix libc --no-derive-debug --no-layout-tests \
    --no-doc-comments --output "$work/real.rs"
cd "$work"

names() { # names KEYWORD FILE: the items of this kind, without bindgen's names for anonymous enums
    grep -oE "pub $1 \w+" "$2" | cut -d' ' -f3 | grep -v '^_bindgen_ty_' | sort -u
}
for keyword in fn const type struct; do
    diff <(names $keyword ours.rs) <(names $keyword real.rs) || { echo "the lists of \`$keyword\` differ" >&2; exit 1; }
done

# The signatures can have equal types only if both use the same structs. So bindgen's structs get
# other names, under which their layouts are compared.
sed -E -i 's/pub struct (\w+)/pub struct real_\1/' real.rs
{
    echo '#![allow(warnings)]'
    echo 'mod ours { use std::ffi as libc; include!("ours.rs"); }'
    echo 'mod real { use std::ffi as libc;'
    names struct ours.rs | sed 's/.*/use crate::ours::&;/'
    echo 'include!("real.rs"); }'
    echo 'fn compare() {'
    names fn ours.rs | sed 's/.*/let _ = [ours::&, real::&];/'
    names type ours.rs | sed 's/.*/let _ = [None::<ours::&>, None::<real::&>];/'
    names const ours.rs | sed 's/.*/const _: () = assert!(ours::& == real::&);/'
    names struct ours.rs | sed 's/.*/const _: () = assert!(size_of::<ours::&>() == size_of::<real::real_&>());/'
    # The header has one struct with fields.
    echo 'let _ = |slice: real::real_rocksdb_slice_t|'
    echo 'ours::rocksdb_slice_t { data: slice.data, size: slice.size };'
    echo 'const _: () = assert!(std::mem::offset_of!(ours::rocksdb_slice_t, size) =='
    echo 'std::mem::offset_of!(real::real_rocksdb_slice_t, size)); }'
} >compare.rs
rustc --edition 2024 --crate-type lib --emit metadata compare.rs
echo "$(names fn ours.rs | wc -l) functions and $(names const ours.rs | wc -l) constants are those of bindgen"
