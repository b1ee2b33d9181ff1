#!/usr/bin/env bash
# Prints this checkout's version and commit time in the format of `srvr`. node/build.rs calls this.
#
#     0.1.0, built on 2027-01-31 09:00 UTC       the unchanged commit with the tag v0.1.0
#     0.1.0-dev.20270130120000.g1a2b3c4d, …      any other commit
#     0.1.0-dev.20270130120000.g1a2b3c4d.dirty   the same with uncommitted changes
#     0.1.0-dev.0.unknown                        sources whose commit is unknown
#
# Builds are ordered by commit time, because a shallow clone cannot count commits. The version
# contains no `+`, which neither parsers of `srvr` nor image tags accept.
set -euo pipefail
cd "$(dirname "$0")/../.."
export TZ=UTC GIT_OPTIONAL_LOCKS=0

number=$(sed -n '/^\[workspace.package\]/,/^$/s/^version = "\(.*\)"/\1/p' Cargo.toml)
tag=v$number
# `git archive` substitutes the commit, its time and its tags here.
# shellcheck disable=SC2016
archived='$Format:%H %ct %D$'
commit='' seconds=0 tagged_commit='' dirty='' follows_release=false

if [ -e .git ] && head=$(git log -1 --no-show-signature --format='%H %ct' 2>/dev/null); then
    read -r commit seconds <<<"$head"
    [ -z "$(git status --porcelain --untracked-files=no)" ] || dirty=.dirty
    if [ -e .cargo-ok ]; then
        # `cargo install --git --tag` leaves the tag in the local repository that it clones from.
        # The last line has the commit, even if the tag is annotated.
        tags=$(git ls-remote origin "*/tags/$tag" "*/tags/$tag^{}" 2>/dev/null || true)
        tagged_commit=$(tail -1 <<<"$tags" | cut -f1)
    else
        tagged_commit=$(git rev-parse --quiet --verify "refs/tags/$tag^{commit}" || true)
    fi
    if git merge-base --is-ancestor "$tagged_commit" HEAD 2>/dev/null; then follows_release=true; fi
elif [[ $archived != \$* ]]; then
    read -r commit seconds references <<<"$archived"
    if [[ "$references," == *"tag: $tag,"* ]]; then tagged_commit=$commit; fi
fi

if [ -z "$commit" ]; then
    version=$number-dev.0.unknown
elif [ "$commit" = "$tagged_commit" ] && [ -z "$dirty" ]; then
    version=$number
else
    # A pre-release sorts before its release, so a build after a release needs the next number.
    if $follows_release; then number=${number%.*}.$((${number##*.} + 1)); fi
    version=$number-dev.$(date --date "@$seconds" +%Y%m%d%H%M%S).g${commit:0:8}$dirty
fi
echo "$version, built on $(date --date "@$seconds" '+%F %R UTC')"
