#!/usr/bin/env bash
# Checks .github/workflows with actionlint, for `make lint`. Unless the right version is on the
# PATH, the first run installs it into the cache, with micromamba or else with Go.
set -euo pipefail
cd "$(dirname "$0")/../.."

version=1.7.12
prefix=${CORRAL_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/corral}/actionlint-$version
PATH=$prefix/bin:$PATH

if ! [[ $(actionlint -version 2>/dev/null) =~ ^v?${version}[[:space:]] ]]; then
    if command -v micromamba >/dev/null; then
        micromamba create --quiet --yes --prefix "$prefix" --channel conda-forge actionlint=$version
    elif ! GOBIN=$prefix/bin go install github.com/rhysd/actionlint/cmd/actionlint@v$version; then
        echo "the check of the workflows needs actionlint $version, micromamba or a recent Go" >&2
        exit 1
    fi
    hash -r
fi

# The result must not depend on which other linters this host has.
actionlint -shellcheck= -pyflakes= .github/workflows/*.yml
