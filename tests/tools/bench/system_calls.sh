#!/usr/bin/env bash
# Counts the system calls and context switches per write on each of three members, with a single
# client, and prints a Markdown table. Unlike rates, these counts hardly depend on the machine's
# speed. `make system-calls` calls this. Needs perf (Debian: linux-perf) and permission to read the
# kernel's tracepoints.
set -euo pipefail
cd "$(dirname "$0")/../../.."
corral=${CORRAL_BIN:-${CARGO_TARGET_DIR:-$PWD/target}/release/corral}

if ! perf stat -e raw_syscalls:sys_enter true > /dev/null 2>&1; then
  echo "system calls were not counted: perf is missing, or may not read the kernel's trace points" >&2
  exit 1
fi

source tests/tools/bench/ensemble.sh
start_ensemble

calls=(futex epoll_wait write writev sendto recvfrom pwrite64 fdatasync)
events=$(printf 'syscalls:sys_enter_%s,' "${calls[@]}")raw_syscalls:sys_enter,context-switches

# Prints the field $2 of the answer of member $1 to `srvr`.
srvr() { (exec 3<> "/dev/tcp/127.0.0.1/218$1" && printf srvr >&3 && sed -n "s/^$2: //p" <&3); }
# Prints the process id of member $1.
pid_of() { pgrep --parent "$ensemble" --full "data/$1/"; }

followers=()
for member in 1 2 3; do
  if [ "$(srvr $member Mode)" = leader ]; then leader=$member; else followers+=("$member"); fi
done

# Prints a row for each member while the client writes to member $1, whose role is $2. With a single
# client, each write is one log entry with one fsync, so counting fsyncs counts the writes.
count() {
  local member jobs=()
  "$corral" bench write -s "127.0.0.1:218$1" -c 1 -d 1 -w 0 -t 4 --znodes 100 > "$directory/bench" 2>&1 &
  jobs+=($!)
  sleep 1
  for member in 1 2 3; do
    perf stat -x, -e "$events" -p "$(pid_of $member)" -o "$directory/perf$member" \
      sleep 2 2> "$directory/warnings" &
    jobs+=($!)
  done
  for job in "${jobs[@]}"; do wait "$job"; done

  for member in "$leader" "${followers[@]}"; do
    printf '| %s | %s%s |' "$2" "$([ "$member" = "$leader" ] && echo leader || echo follower)" \
      "$([ "$member" != "$1" ] || echo ' with the client')"
    awk -F, '
      /^[0-9]/ { counts[++columns] = $1 }
      /fdatasync/ { writes = $1 }
      END { for (column = 1; column <= columns; column++) printf " %.1f |", counts[column] / writes; print "" }
    ' "$directory/perf$member"
  done
}

echo "| client at | member |$(printf ' %s |' "${calls[@]}") all calls | context switches |"
echo "|---|---|$(printf -- '---:|%.0s' "${calls[@]}")---:|---:|"
count "$leader" "the leader"
count "${followers[0]}" "a follower"
