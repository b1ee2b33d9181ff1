#!/usr/bin/env bash
# Builds the files of a release into target/releases/VERSION, and tries the packages in containers.
# The folder gets that name only after the checks have passed.
set -euo pipefail
umask 022
cd "$(dirname "$0")/../.."

# Untracked files count too, because the packages take everything in docs/.
changes=$(git status --porcelain --untracked-files=normal)
if [ -n "$changes" ]; then
    printf '%s\n' "a release needs a clean tree: commit or remove these changes" "$changes" >&2
    exit 1
fi
docker version >/dev/null
deploy/build/prerequisites.sh members java installation nextest

target=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}")
version=$(deploy/build/version.sh | cut -d, -f1)
draft=$target/releases/draft
stage=$(mktemp -d)
trap 'rm -rf "$stage"' EXIT
export CORRAL_BIN=$target/static/corral

run_tests() {
    cargo nextest run --locked --test members --test containers -E "$1"
}

pack_folder() { # pack_folder NAME: a folder of the stage
    tar --create --gzip --owner=0 --group=0 --file "$draft/$1.tar.gz" --directory "$stage" "$1"
}

# Later versions must open the data and the backup that this one writes, with the same digests.
write_fixtures() {
    local name=corral-$version-fixtures
    local folder=$stage/$name
    mkdir "$folder"
    CORRAL_WRITE_FIXTURE=$folder/data-$version CORRAL_WRITE_BACKUP=$folder/backup-$version \
        run_tests 'test(data_formats::)'
    # A copy is opened, so that the fixture stays as the member has left it.
    cp -r "$folder/data-$version/state" "$stage/state"
    "$CORRAL_BIN" inspect state --summary --json "$stage/state" >"$folder/data-$version.json"
    (cd "$folder" && "$CORRAL_BIN" restore --check "backup-$version" >"backup-$version.txt")
    chmod -R a+rX "$folder"
    pack_folder "$name"
}

rm -rf "$draft"
make --no-print-directory packages PGO=1 PACKAGES="$draft" >/dev/null
built=$("$CORRAL_BIN" version | cut -d' ' -f2)
if [ "$built" != "$version" ] || [ "$(deploy/build/version.sh | cut -d, -f1)" != "$version" ]; then
    echo "the checkout has changed during the build of $version: run make release again" >&2
    exit 1
fi
deploy/build/notices.py server "$stage/corral-$version-notices" "$CORRAL_BIN"
pack_folder "corral-$version-notices"
write_fixtures
(cd "$draft" && sha256sum -- * >"$stage/SHA256SUMS" && mv "$stage/SHA256SUMS" .)

debian=$(tests/external/downloads/debian-image.sh)
CORRAL_DEBIAN_IMAGE=$debian CORRAL_PACKAGES=$draft run_tests 'test(_installs_a_server_)'

rm -rf "$target/releases/$version"
mv "$draft" "$target/releases/$version"
ls -d "$target/releases/$version"/*
