#!/usr/bin/env bash
# Prints the compiler flags that optimize with the PGO profile, as items of a TOML array. The names
# of functions depend on the compiler, so another compiler gets no flags.
set -euo pipefail
profile=$(realpath "$(dirname "$0")/corral.profdata")

compiler="$(rustc --version) $(rustc --print host-tuple)"
if [ "${1:-}" = --record ]; then
    echo "$compiler" >"$profile.compiler"
elif [ "$compiler" = "$(<"$profile.compiler")" ]; then
    # The compiler would warn about each changed function. profile_age.sh warns once instead.
    echo "'-Cprofile-use=$profile', '-Cllvm-args=-no-pgo-warn-mismatch',"
else
    echo "building without PGO: the profile is for $(<"$profile.compiler"), and this is $compiler" >&2
fi
