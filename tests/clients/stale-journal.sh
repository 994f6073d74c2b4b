#!/usr/bin/env bash
# stale-journal.sh [CASE...]: other brokers on a directory that Millstream has left by kill -9, with a journal.
#   stale          With the fence removed by hand, Apache Kafka starts beside the journal of flush.messages, serves the
#                  records, and compacts their segment. Back under Millstream, the old journal must not touch that segment.
#   kafka-fence    Apache Kafka refuses to start beside a staging journal, and changes no log. After `log replay` it
#                  serves every record.
#   release-fence  The same with 0.1.3, the last release without staging.
set -u -o pipefail
# shellcheck source=/dev/null
source "$(dirname "$0")/broker.sh"
[ $# -gt 0 ] || set -- stale kafka-fence release-fence
work_dir stale-journal
export PROPERTIES=1
tested=$MILLSTREAM
previous=$CACHE/releases/$(grep '^0\.1\.3 ' "$ROOT/tests/cluster/releases.txt" | cut -d' ' -f2)/millstream

client() { "$tested" "$@" -b "$BROKER"; }
produce() { printf '{"key":"k","value":"%s"}\n' "$1" | client produce t --input json || fail "cannot produce $1"; }
values() { client consume t --exit | paste -sd' '; }

stale() {
    KIND=millstream broker_start "$dir" log.cleaner.backoff.ms=200 log.initial.task.delay.ms=0
    client topics create t -p 1 -c flush.messages=1 -c cleanup.policy=compact -c min.cleanable.dirty.ratio=0.01 || fail "no topic"
    for value in $(seq 20); do produce "$value"; done
    broker_kill
    size=$(stat -c %s "$segment")

    sed -i '/^version=fenced/d' "$dir/data/meta.properties"
    export KIND=kafka
    broker_start "$dir"
    [ "$(values)" = "$(seq -s' ' 20)" ] || fail "Apache Kafka serves other records: $(values)"
    client configs alter topic t --set segment.ms=1 || fail "cannot change segment.ms"
    deadline=$((SECONDS + 60))
    until [ "$(stat -c %s "$segment")" -lt "$size" ]; do
        [ $SECONDS -lt $deadline ] || fail "Apache Kafka does not compact the segment"
        produce later
        sleep 0.5
    done
    client configs alter topic t --set cleanup.policy=delete || fail "cannot end the compaction"
    broker_stop
    cp "$segment" "$WORK/compacted"

    export KIND=millstream
    broker_start "$dir"
    [[ $(values) = *later ]] || fail "Apache Kafka's records are gone"
    broker_stop
    grep -q 'replayed the journals.*segments=0' "$dir/broker.log" || fail "there was no journal, or it was applied"
    cmp "$segment" "$WORK/compacted" || fail "the stale journal has changed the segment"
}

# kill_with_staged_records: produces record-1 to record-$last, of which the segment lacks the last. A pause before the
# kill lets the broker write it, so this may take several attempts.
kill_with_staged_records() {
    local attempt
    last=0
    for attempt in $(seq 30); do
        KIND=millstream broker_start "$dir" millstream.staging.min.writes.per.second=0
        [ "$attempt" -gt 1 ] || client topics create t -p 1 || fail "no topic"
        for _ in $(seq 10); do
            last=$((last + 1))
            produce "record-$last"
        done
        broker_kill
        grep -qa "record-$last" "$segment" || return 0
    done
    fail "no kill found staged records"
}

log_files() { (cd "$dir/data" && find t-0 millstream.staging.* -type f -exec cksum {} + | sort); }

# fence KIND [BINARY]
fence() {
    local status before
    kill_with_staged_records
    sed -i '/^millstream\./d' "$dir/server.properties"
    before=$(log_files)
    if [ "$1" = kafka ]; then
        EXEC="timeout $BROKER_START_SECONDS" java_run kafka.Kafka "$dir/server.properties" >"$dir/refusal" 2>&1
    else
        timeout "$BROKER_START_SECONDS" "$2" serve "$dir/server.properties" --override millstream.metrics.listener= >"$dir/refusal" 2>&1
    fi
    status=$?
    if [ $status != 1 ] || ! grep -q 'millstream log replay' "$dir/refusal"; then
        tail "$dir/refusal" >&2
        fail "$case: status $status, or the refusal does not name the remedy"
    fi
    [ "$(log_files)" = "$before" ] || fail "$case: the refused start has changed the log or its journal"
    [ ! -e "$dir/data/.kafka_cleanshutdown" ] || fail "$case: the refused start has noted a clean shutdown"

    "$tested" log replay "$dir/data" >&2 || fail "$case: log replay"
    KIND=$1 MILLSTREAM=${2:-} broker_start "$dir"
    [ "$(values)" = "$(seq -s' ' -f 'record-%g' "$last")" ] || fail "$case: other records are served: $(values)"
    KIND=$1 broker_stop
}

for case in "$@"; do
    dir=$WORK/$case
    segment=$dir/data/t-0/00000000000000000000.log
    case $case in
    stale) stale ;;
    kafka-fence) fence kafka ;;
    release-fence) fence millstream "$previous" ;;
    *) fail "there is no case $case" ;;
    esac
done
say "stale journal: all checks passed"
