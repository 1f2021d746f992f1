# The command for "uring work items command".

note() {
    echo "$1 command $URING_ITEM $URING_LOCK_TOKEN $$" >> journal
}

stop() {
    while [ -e "slow-$URING_ITEM" ]; do sleep 0.2; done
    note stop
    exit
}

if [ -e fail ]; then
    echo "the feed is down" >&2
    exit 1
fi
trap stop TERM
note start
if [ -e checkpoint ]; then cat checkpoint > "$URING_CHECKPOINT_FILE"; fi
while :; do
    sleep 1 &
    wait
done
