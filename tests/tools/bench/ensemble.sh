# Runs three members of `$corral` on loopback, for the PGO script, which sources this file. It calls
# `start_ensemble`, and the ensemble stops when it exits or calls `end_ensemble`.
#
# Sets `$servers` to the connect string, and `$directory` to a temporary directory that is deleted
# on exit.
directory=$(mktemp -d)
servers=127.0.0.1:2181,127.0.0.1:2182,127.0.0.1:2183
# After a failure, the members' logs are the only evidence of its cause.
trap 'status=$?; end_ensemble;
  [ $status = 0 ] || tail -n 200 "$directory/log" "$directory"/data/*/corral.log >&2;
  rm -r "$directory"' EXIT

start_ensemble() {
  : > "$directory/log"
  "$corral" ensemble --dir "$directory/data" > "$directory/log" 2>&1 &
  ensemble=$!

  while kill -0 "$ensemble" 2> /dev/null; do
    if grep -q 'connect string' "$directory/log"; then return; fi
    sleep 0.2
  done
  # The ensemble has exited, perhaps because another process is using its ports.
  exit 1
}

end_ensemble() {
  [ -n "${ensemble:-}" ] || return 0
  kill -INT "$ensemble" 2> /dev/null || true
  wait "$ensemble" || true
  ensemble=
}
