#!/usr/bin/env bash
# Creates a container image of a minimal Debian 12 with systemd and rpm, and prints its name. The
# package tests install Corral in it. The image is built once and cached.
#
#     debian-image.sh [EXTRA_PACKAGE]
set -euo pipefail

image=corral-test-debian:12${1:+-$1}
archive=${CORRAL_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/corral}/debian-12${1:+-$1}.tar
if ! docker image inspect "$image" >/dev/null 2>&1; then
    if [ ! -e "$archive" ]; then
        root=()
        [ "$(id -u)" = 0 ] || root=(sudo)
        directory=$(mktemp -d)
        trap '"${root[@]}" rm -rf --one-file-system "$directory"' EXIT
        "${root[@]}" /usr/sbin/debootstrap --variant=minbase --include="systemd,rpm${1:+,$1}" bookworm \
            "$directory/system" >&2
        mkdir -p "$(dirname "$archive")"
        "${root[@]}" tar --create --directory "$directory/system" --exclude '*.deb' . >"$archive.part"
        mv "$archive.part" "$archive"
    fi
    docker import "$archive" "$image" >&2
fi
echo "$image"
