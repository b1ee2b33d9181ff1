# shellcheck shell=bash
# Waits until the leader has all its voters in sync, and if WANTED is set, until it has that many.
# PODS lists the addresses of the members' metrics. The image's shell runs this file.
while true; do
    read -r voters in_sync < <(
        for pod in $PODS; do
            printf 'GET /metrics HTTP/1.0\r\n\r\n' | nc -w 2 "${pod%:*}" "${pod##*:}" 2>/dev/null |
                awk '$1 == "quorum_size" { voters = $2 } $1 == "synced_followers" { print voters + 0, $2 + 1 }'
        done
    )
    if [ -z "$voters" ]; then
        state="no member leads, or none serves its metrics"
    elif [ "$in_sync" != "$voters" ]; then
        state="only $in_sync of $voters voters are in sync"
    elif [ "${WANTED:-$voters}" != "$voters" ]; then
        state="the ensemble still has $voters voters; the kubelet takes a minute to deliver the new list"
    elif [ $((2 * REPLICAS)) -le "$voters" ]; then
        echo "$REPLICAS members are not a majority of the present $voters voters"
        exit 1
    else
        echo "all $voters voters are in sync"
        exit 0
    fi
    [ "$state" = "${reported:-}" ] || echo "waiting: $state"
    reported=$state
    # The job ends by itself before its deadline, at which Kubernetes would delete this log.
    [ $SECONDS -lt "$TIMEOUT_SECONDS" ] || { echo "gave up; rollout.waitForVoters=false upgrades anyway" && exit 1; }
    sleep 1
done
