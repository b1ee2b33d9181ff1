#!/usr/bin/env bash
# Checks what is not Rust: the console's files with Deno, and all Python files with Ruff. The first
# run installs both tools from PyPI into the cache.
#
#     lint_scripts.sh [--format]    --format rewrites the files with a wrong layout
set -euo pipefail
cd "$(dirname "$0")/../.."

case ${1:-} in
    "") check=--check ;;
    --format) check= ;;
    *) echo "usage: $0 [--format]" >&2 && exit 2 ;;
esac

deno=2.9.8
ruff=0.17.8
cache=${CORRAL_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/corral}
venv=$cache/deno-$deno-ruff-$ruff

mkdir -p "$cache"
# Checkouts share the cache, so two of them could install at the same time.
exec 9>"$venv.lock"
flock 9
# The link to Python breaks if the system's Python is replaced.
if ! [ -e "$venv/installed" ] || ! [ -x "$venv/bin/python3" ]; then
    deploy/build/prerequisites.sh python
    echo "installing Deno $deno and Ruff $ruff; later runs reuse them" >&2
    python3 -m venv --clear "$venv"
    "$venv/bin/pip" install --quiet --disable-pip-version-check --no-deps --only-binary :all: \
        "deno==$deno" "ruff==$ruff"
    touch "$venv/installed"
fi
flock --unlock 9

export PATH=$venv/bin:$PATH DENO_DIR=$venv/cache DENO_NO_UPDATE_CHECK=1 RUFF_NO_CACHE=true
console=node/server/src/admin/http/console
deno fmt --quiet $check $console/*.{html,css,js}
deno lint --quiet $console/*.js
deno check --quiet --no-remote --no-npm $console/*.js
ruff format --quiet $check
ruff check --quiet
