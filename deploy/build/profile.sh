#!/usr/bin/env bash
# Trains the profile for profile-guided optimization (PGO). `make build PGO=1` calls this. The profile
# goes into target/profiling, together with `use.toml`, which has the Cargo options that apply it.
#
# An instrumented build runs the workloads of `corral bench` and counts which code is executed. A
# profile is valid only for the same sources, dependencies and compiler, so it is trained again
# whenever the instrumented build changes.
set -euo pipefail
cd "$(dirname "$0")/../.."

# llvm-profdata must be from LLVM 19 or later to read the compiler's format. It comes with rustup
# (`rustup component add llvm-tools`) or Debian (llvm-19).
merge=
for candidate in "$(rustc --print sysroot)"/lib/rustlib/*/bin/llvm-profdata llvm-profdata-{22,21,20,19}; do
    if command -v "$candidate" >/dev/null; then merge=$candidate && break; fi
done
[ -n "$merge" ] || { echo "llvm-profdata not found: run rustup component add llvm-tools, or apt-get install llvm-19" >&2; exit 1; }

target=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}/profiling")
profile=$target/corral.profdata

# Build scripts are instrumented too; their counts are discarded. The linker must be told to drop
# unused code here, because that code refers to parts of RocksDB that are not compiled.
LLVM_PROFILE_FILE=/dev/null cargo --config "target.'cfg(unix)'.rustflags=['-Cprofile-generate']" \
    rustc --locked --release -p corral --bin corral --target-dir "$target" -- -Clink-arg=-Wl,--gc-sections

corral=$target/release/corral
printf '%s\n' "[target.'cfg(unix)']" "rustflags = ['-Cprofile-use=$profile']" >"$target/use.toml"
[ ! "$profile" -nt "$corral" ] || exit 0

directory=$(mktemp -d)
servers=127.0.0.1:2181,127.0.0.1:2182,127.0.0.1:2183
ensemble=
export LLVM_PROFILE_FILE=$directory/counts/%p.profraw

start_ensemble() {
    : >"$directory/log"
    "$corral" ensemble --dir "$directory/data" >"$directory/log" 2>&1 &
    ensemble=$!
    until grep -q 'connect string' "$directory/log"; do
        # The ensemble exits if another process is using its ports.
        kill -0 "$ensemble" 2>/dev/null || exit 1
        sleep 0.2
    done
}

end_ensemble() {
    if [ -n "$ensemble" ] && kill -INT "$ensemble" 2>/dev/null; then wait "$ensemble" || true; fi
    ensemble=
}

clean_up() {
    # After a failure, the members' logs are the only evidence of its cause.
    [ "$1" = 0 ] || tail -n 200 "$directory/log" "$directory"/data/*/corral.log >&2 || true
    end_ensemble
    rm -r "$directory"
}
trap 'clean_up $?' EXIT

# Fails if a workload lost connections, because it then did not exercise the intended code.
bench() {
    "$corral" bench "$1" -s "$servers" -c "$2" -d "$3" -w 0 -t 5 | tee "$directory/report"
    ! grep -q 'failed connections' "$directory/report"
}

start_ensemble
for load in create:32:16 write:1:1 write:32:1 write:32:16 read:32:1 read:32:16 mixed:32:4 fanout:1000:1 sessions:32:1 idle:2000:1 \
    multi:8:2 lists:8:4; do
    IFS=: read -r what connections depth <<<"$load"
    bench "$what" "$connections" "$depth"
done
end_ensemble

# The second start loads the state that the workloads left behind.
start_ensemble
bench mixed 8 1
end_ensemble

"$merge" merge --sparse -o "$profile.part" "$directory/counts"
mv "$profile.part" "$profile"
