# Starts an ensemble of three members of `$corral` on loopback, for scripts that source this file.
# It ends with the script. Sets `$servers` to the client addresses, and `$folder` to a temporary
# directory that is deleted at the end.
folder=$(mktemp -d)
servers=127.0.0.1:2181,127.0.0.1:2182,127.0.0.1:2183
# After a failure, the members' logs are the only evidence of its cause.
trap 'status=$?; end_ensemble; [ $status = 0 ] || tail -n 200 "$folder/log" "$folder"/data/*/corral.log >&2; rm -r "$folder"' EXIT

start_ensemble() {
  : > "$folder/log"
  "$corral" ensemble --dir "$folder/data" > "$folder/log" 2>&1 &
  ensemble=$!
  while kill -0 "$ensemble" 2> /dev/null; do
    if grep -q 'connect string' "$folder/log"; then return; fi
    sleep 0.2
  done
  # The member has ended. Another process may use its ports.
  exit 1
}

end_ensemble() {
  [ -n "${ensemble:-}" ] || return 0
  kill -INT "$ensemble" 2> /dev/null || true
  wait "$ensemble" || true
  ensemble=
}
