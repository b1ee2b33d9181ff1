#!/usr/bin/env bash
# Packages the previous release with the scripts of its own commit, and prints the path of its .deb.
# tests/suite/containers/installation/packages.rs calls this.
#
#     previous-package.sh DIRECTORY    the directory in which to build
set -euo pipefail
directory=$(realpath "$1")
cd "$(dirname "$0")/../../.."

server=$(deploy/build/previous_release.sh)
git archive "$(deploy/build/previous_release.sh --check)" | tar -x -C "$directory"
install -D "$server" "$directory/programs/corral"
# Only a member with Kerberos starts this program, but the package needs a file of that name.
install /bin/false "$directory/programs/corral-kerberos"

"$directory/deploy/build/prerequisites.sh" notices >&2
"$directory/deploy/packages/build.sh" "$directory/programs/corral" "$directory/packages" >&2
ls "$directory"/packages/corral_*.deb
