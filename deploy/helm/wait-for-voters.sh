# shellcheck shell=bash
# Waits until the leader reports all voters in sync. The chart's pre-upgrade jobs run this script in
# the image's shell (see templates/before-upgrade.yaml), with these environment variables:
#
#     PODS             the members' metrics addresses, as HOST:PORT
#     REPLICAS         the number of members after the upgrade; must be a majority of the voters
#     TIMEOUT_SECONDS  how long to wait
#     WANTED           if set, also wait until the ensemble has exactly this many voters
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
    # Give up before the job's deadline, at which Kubernetes would delete this log.
    [ $SECONDS -lt "$TIMEOUT_SECONDS" ] || { echo "gave up; rollout.waitForVoters=false upgrades anyway" && exit 1; }
    sleep 1
done
