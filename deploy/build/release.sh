#!/usr/bin/env bash
# Builds the release artifacts into target/releases/VERSION, tests the packages in containers, and
# lists the files. `make release` calls this. The artifacts are built in a staging directory, which
# gets its final name only after all checks have passed.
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
# The build script does not notice an edit outside the sources, which also makes a version "dirty".
touch node/build.rs
staging_directory=$target/releases/draft
stage=$(mktemp -d)
trap 'rm -rf "$stage"' EXIT
export CORRAL_BIN=$target/static/corral

run_tests() {
    cargo nextest run --locked --test operations --test containers -E "$1"
}

pack_directory() { # pack_directory NAME: archives $stage/NAME
    tar --create --gzip --owner=0 --group=0 --file "$staging_directory/$1.tar.gz" --directory "$stage" "$1"
}

# Saves the data of a killed member and a backup, which later versions must open with their digests.
write_fixtures() {
    local name=corral-$version-fixtures
    local directory=$stage/$name
    mkdir "$directory"

    CORRAL_WRITE_FIXTURE=$directory/killed-$version CORRAL_WRITE_BACKUP=$directory/backup-$version \
        run_tests 'test(killed_member_of_this_build)'
    (cd "$directory" && "$CORRAL_BIN" restore --check "backup-$version" >"backup-$version.txt")

    chmod -R a+rX "$directory"
    pack_directory "$name"
}

rm -rf "$staging_directory"
make --no-print-directory packages PGO=1 PACKAGES="$staging_directory" >/dev/null
built=$("$CORRAL_BIN" version | cut -d' ' -f2)
if [ "$built" != "$version" ] || [ "$(deploy/build/version.sh | cut -d, -f1)" != "$version" ]; then
    echo "the checkout has changed during the build of $version: run make release again" >&2
    exit 1
fi

deploy/build/notices.py server "$stage/corral-$version-notices" "$CORRAL_BIN"
pack_directory "corral-$version-notices"
write_fixtures
(cd "$staging_directory" && sha256sum -- * >"$stage/SHA256SUMS" && mv "$stage/SHA256SUMS" .)

debian=$(tests/external/downloads/debian-image.sh)
CORRAL_DEBIAN_IMAGE=$debian CORRAL_PACKAGES=$staging_directory run_tests 'test(_installs_a_server_)'

rm -rf "$target/releases/$version"
mv "$staging_directory" "$target/releases/$version"
ls -d "$target/releases/$version"/*
