#!/usr/bin/env bash
# stale-journal.sh: Apache Kafka starts on a directory that Millstream has left by kill -9, with its journal. It serves
# the records, and compacts their segment. Back under Millstream, the old journal must not touch that segment.
set -u -o pipefail
# shellcheck source=/dev/null
source "$(dirname "$0")/broker.sh"
work_dir stale-journal
dir=$WORK/broker
segment=$dir/data/t-0/00000000000000000000.log
export PROPERTIES=1

client() { "$MILLSTREAM" "$@" -b "$BROKER"; }
produce() { printf '{"key":"k","value":"%s"}\n' "$1" | client produce t --input json || fail "cannot produce $1"; }
values() { client consume t --exit | paste -sd' '; }

KIND=millstream broker_start "$dir" log.cleaner.backoff.ms=200 log.initial.task.delay.ms=0
client topics create t -p 1 -c flush.messages=1 -c cleanup.policy=compact -c min.cleanable.dirty.ratio=0.01 || fail "no topic"
for value in $(seq 20); do produce "$value"; done
broker_kill
size=$(stat -c %s "$segment")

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
say "stale journal: all checks passed"
