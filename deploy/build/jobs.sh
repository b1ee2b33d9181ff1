#!/usr/bin/env bash
# Prints how many compiler jobs a build may run in parallel: WANTED, or fewer if they would not fit
# in memory. The defaults allow one Rust compiler per core. The Makefile and RocksDB's build use it.
#
#     jobs.sh [WANTED [MIB_PER_JOB [MIB_RESERVED]]]
set -euo pipefail

wanted=${1:-}
# Cargo also accepts `default`, and a negative number that it adds to the number of cores.
if [[ $wanted =~ ^-[0-9]+$ ]]; then wanted=$(($(nproc) + wanted)); fi
[[ $wanted =~ ^-?[0-9]+$ ]] || wanted=$(nproc)

mib=$(awk '$1 == "MemAvailable:" { print int($2 / 1024) }' /proc/meminfo)

# /proc/meminfo describes the host. A container's limit is set on its cgroup or on an ancestor.
while IFS=: read -r _ controllers group; do
    case $controllers in
        '') root=/sys/fs/cgroup file=memory.max ;;
        *memory*) root=/sys/fs/cgroup/memory file=memory.limit_in_bytes ;;
        *) continue ;;
    esac
    while true; do
        bytes=$(cat "$root$group/$file" 2>/dev/null || true)
        if [[ $bytes =~ ^[0-9]+$ ]] && ((bytes >> 20 < mib)); then mib=$((bytes >> 20)); fi
        [ -n "$group" ] || break
        group=${group%/*}
    done
done < <(cat /proc/self/cgroup 2>/dev/null)

fitting=$(((mib - ${3:-0}) / ${2:-1536}))
jobs=$((fitting < wanted ? fitting : wanted))
echo $((jobs < 1 ? 1 : jobs))
