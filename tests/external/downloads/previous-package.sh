#!/usr/bin/env bash
# Packs the previous release with the scripts of its own commit, and prints the path of its .deb.
# Usage: previous-package.sh FOLDER
set -euo pipefail
folder=$(realpath "$1")
cd "$(dirname "$0")/../../.."

server=$(deploy/build/released.sh previous)
git archive "$(deploy/build/released.sh --check previous)" | tar -x -C "$folder"
install -D "$server" "$folder/programs/corral"
# Only a member with Kerberos starts this program, but the package needs a file of that name.
install /bin/false "$folder/programs/corral-kerberos"
"$folder/deploy/build/prerequisites.sh" notices >&2
"$folder/deploy/packages/build.sh" "$folder/programs/corral" "$folder/packages" >&2
ls "$folder"/packages/corral_*.deb
