#!/usr/bin/env bash
# both-ways.sh [VERSION...]: a data directory and its server.properties, made by the first of these versions of Apache Kafka
# (default 3.9.1) and upgraded through the others to the present one, move to the broker under test and back and forth again. Each broker must find what the one before it left: topics, their ids and configs, offsets, records,
# the sequences of idempotent producers, groups and what they have committed, members that stay connected, what transactions were committed and
# aborted; and hand out producer ids that were never used. Then it adds its own.
set -u -o pipefail
source "$(dirname "$0")/broker.sh"
[ $# -gt 0 ] || set -- 3.9.1
work_dir both-ways
began=$(date +%s%3N)
dir=$WORK/broker
TOOLS=org.apache.kafka.tools
export KAFKA_RELEASE=4.2 # whose metadata both know
export PROPERTIES=1 # the server.properties, as Kafka's sample makes it, is all that a broker is given (and no port for metrics)

# make TOPIC PARTITIONS [NAME=VALUE...]: a topic with these settings.
make() {
    local settings
    settings=$(printf '%s\n' "${@:3}" | sed -n 's/\(.*\)=\(.*\)/"\1": "\2"/p' | paste -sd,)
    "$CACHE/venv/bin/python" "$HERE/python/beside.py" <<<"{\"create\": \"$1\", \"partitions\": $2, \"config\": {$settings}}" >/dev/null || fail "no topic $1"
}

# state FILE: all that must survive a change of broker.
state() {
    "$CACHE/venv/bin/python" "$HERE/python/state.py" -compacted -__consumer_offsets of-old-members of-classic-members of-consumers >"$1" ||
        fail "$KIND does not tell its state"
    [ $step = 0 ] || [ "$(grep -c '^group .* grouped/0 at' "$1")" = "$([ -e "$WORK/grouped" ] && echo 2 || echo 0)" ] || fail "$KIND: the groups have not committed"
}

# new_ids: three producer ids, each above all that came before.
new_ids() {
    local id
    for id in $("$CACHE/bin/load" -producer-ids 3 | cut -d' ' -f1); do
        [ "$id" -gt "${highest:--1}" ] || fail "producer id $id was handed out after $highest"
        highest=$id
    done
}

# transactions STEP: Kafka writes some, every other one aborted; whoever reads (kcat: committed records only, as is its
# default) finds the others.
transactions() {
    make "transactions-$1" 1 segment.bytes=1048576
    "$CACHE/bin/transactions" -broker "$BROKER" -topic "transactions-$1" -count 40 >"$WORK/committed" || fail "the transactions of step $1"
    committed "$1"
}

committed() {
    kcat -b "$BROKER" -q -C -t "transactions-$1" -o beginning -e >"$WORK/read" || fail "cannot read transactions-$1"
    if grep -q aborted "$WORK/read"; then fail "$KIND: aborted records were read"; fi
    [ "$(wc -l <"$WORK/read")" = "$(<"$WORK/committed")" ] || fail "$KIND: $(wc -l <"$WORK/read") committed records of $(<"$WORK/committed") were read"
}

# add STEP: topics and records of this step, in new and old topics, by several clients.
add() {
    local step=$1 codec
    make "made-$step" 3 retention.ms=$((86400000 + step)) segment.bytes=1048576
    make "plain-$step" 1
    "$CACHE/bin/load" -topic "load-$step" -partitions 4 -mib 12 -config segment.bytes=1048576 2>"$WORK/load" || { cat "$WORK/load" >&2; fail "the load of step $step"; }
    for codec in none gzip snappy lz4 zstd; do
        seq 1 200 | sed "s/.*/key-&:$codec of step $step, &/" |
            kcat -b "$BROKER" -P -t made-1 -p 2 -K : -z $codec -H step="$step" -X enable.idempotence=true || fail "kcat of step $step"
        seq 1 200 | kcat -b "$BROKER" -P -t "plain-$step" -z $codec || fail "kcat of step $step"
    done
    sequences "$step"
    new_ids
    if [ "$KIND" = kafka ]; then transactions "$step"; else committed $((step - 1)); fi
}

# sequences STEP: producer 4242 sent the sequences up to 2 x STEP - 3 in the steps before; its last batch comes again,
# then the next one, then one from beyond a gap.
sequences() {
    local next=$((2 * ($1 - 1)))
    send() { "$CACHE/bin/sequence" -broker "$BROKER" -topic plain-1 -producer 4242 -at "$began" -sequence "$1"; }
    if [ "$1" -gt 1 ]; then
        [ "$(send $((next - 2)))" = "$acknowledged" ] || fail "step $1: a repeated batch was answered otherwise than '$acknowledged'"
    fi
    acknowledged=$(send $next)
    [[ $acknowledged = ok* ]] || fail "step $1: the next sequence was answered with '$acknowledged'"
    [ "$(send $next)" = "$acknowledged" ] || fail "step $1: a batch sent twice was answered otherwise than '$acknowledged'"
    [ "$(send $((next + 10)))" = OUT_OF_ORDER_SEQUENCE_NUMBER ] || fail "step $1: a gap in the sequence was accepted"
}

# compacted STEP: each step sets fifty keys again and again and deletes some of them. In few bytes the last value of each is
# left, by whichever broker; the one before it has left no less, and what it left is read by Kafka's own tool.
compacted() {
    local step=$1 log=$dir/data/compacted-0 left
    if [ "$step" = 1 ]; then
        make compacted 1 cleanup.policy=compact internal.segment.bytes=40000 min.cleanable.dirty.ratio=0.01
    else
        newest "$((step - 1))"
    fi
    seq 1 4000 | awk -v step="$step" '{printf "key-%d:%d of step %d\n", $1 % 50, $1, step}' |
        kcat -b "$BROKER" -P -t compacted -K : -X batch.num.messages=20 -X enable.idempotence=true || fail "keys of step $step"
    seq 0 4 49 | sed "s/.*/key-&:/" | kcat -b "$BROKER" -P -t compacted -K : -Z || fail "tombstones of step $step"
    # So that what is behind it is closed.
    seq 1 600 | awk '{printf "last:%060d\n", $1}' | kcat -b "$BROKER" -P -t compacted -K : -X batch.num.messages=20 || fail "the end of step $step"
    for _ in $(seq 1 90); do
        left=$(cat "$log"/*.log | wc -c)
        [ "$left" -lt 100000 ] && break
        sleep 1
    done
    [ "$left" -lt 100000 ] || fail "step $step, $KIND: $left bytes of a compacted topic are left"
    newest "$step"
    say "step $step, $KIND: $left bytes of the compacted topic are left"
}

# grouped STEP: a group of each protocol reads on where the step before has left it.
grouped() {
    local step=$1
    [ "$step" -gt 1 ] || make grouped 1
    seq 1 20 | sed "s/^/step $step: /" >"$WORK/grouped"
    kcat -b "$BROKER" -P -t grouped -l "$WORK/grouped" || fail "records for groups of step $step"
    timeout 60 kcat -b "$BROKER" -q -u -G of-classic-members grouped -c 20 -X auto.offset.reset=earliest >"$WORK/read" 2>"$WORK/err" ||
        { tail "$WORK/err" >&2; fail "$KIND: a classic member of step $step"; }
    cmp "$WORK/read" "$WORK/grouped" || fail "$KIND: a classic group went on elsewhere in step $step"
    java_run $TOOLS.consumer.ConsoleConsumer --bootstrap-server "$BROKER" --topic grouped --group of-consumers --max-messages 20 --timeout-ms 60000 \
        --command-property group.protocol=consumer --command-property auto.offset.reset=earliest >"$WORK/read" 2>"$WORK/err" ||
        { tail "$WORK/err" >&2; fail "$KIND: a consumer of step $step"; }
    cmp "$WORK/read" "$WORK/grouped" || fail "$KIND: a consumer group went on elsewhere in step $step"
    [ "$step" = 2 ] || return 0
    # Kafka's own formatter reads what stands behind it, from both brokers.
    : >"$WORK/offsets"
    EXEC=exec java_run $TOOLS.consumer.ConsoleConsumer --bootstrap-server "$BROKER" --topic __consumer_offsets --from-beginning \
        --formatter $TOOLS.consumer.OffsetsMessageFormatter >"$WORK/offsets" 2>"$WORK/err" &
    local formatter=$! deadline=$((SECONDS + 60))
    for group in of-classic-members of-consumers; do
        for offset in 20 40; do
            until grep -q "{\"group\":\"$group\",\"topic\":\"grouped\",\"partition\":0}},\"value\":{\"version\":4,\"data\":{\"offset\":$offset," "$WORK/offsets"; do
                [ $SECONDS -lt $deadline ] ||
                    { cut -c1-2000 "$WORK/offsets" "$WORK/err" >&2; fail "Kafka's formatter does not tell of offset $offset of $group"; }
                sleep 0.1
            done
        done
    done
    kill $formatter
    wait $formatter
}

# connected STEP: a member of each protocol stays connected through all steps: it keeps its partition, and handles each record once.
# The classic one keeps it in a rebalance, too, such as it asks for when a broker that starts does not know the topic yet.
connected() {
    local step=$1 said=$WORK/members.said
    if [ "$step" = 1 ]; then
        make connected 1
        mkfifo "$WORK/members"
        EXEC=exec JARS= java_run Member "$BROKER" <"$WORK/members" >"$said" 2>"$WORK/members.err" &
        exec 9>"$WORK/members"
        printf 'start %s group=%s topics=connected strategy=%s poll=300000 session=45000 heartbeat=1000\n' \
            consumer connected-consumers consumer classic connected-classic-members cooperative-sticky >&9
    fi
    seq 1 20 | sed "s/^/$step-/" | kcat -b "$BROKER" -P -t connected || fail "records for connected members of step $step"
    for _ in $(seq 1 300); do
        [ "$(grep -o "/$step-[0-9]*" "$said" | wc -l)" -ge 40 ] && break
        sleep 0.1
    done
    [ "$(grep -o '/[0-9]*-[0-9]*' "$said" | sort | uniq -c | grep -c '^ *2 ')" = $((20 * step)) ] &&
        [ "$(grep -o '/[0-9]*-[0-9]*' "$said" | wc -l)" = $((40 * step)) ] ||
        { tail -n 20 "$WORK/members.err" >&2; fail "step $step, $KIND: connected members have not handled each record once"; }
    [ "$(grep -c ' have' "$said")" = 2 ] || { grep ' have' "$said" >&2; fail "step $step, $KIND: a connected member has lost its partition"; }
}

# newest STEP: of each key the value that step STEP set last, none of those that it deleted.
newest() {
    kcat -b "$BROKER" -q -C -t compacted -o beginning -e -X check.crcs=true -f '%k %S %s\n' >"$WORK/keys" || fail "cannot read compacted"
    awk '{if ($2 < 0) delete value[$1]; else {at = $1; $1 = $2 = ""; value[at] = $0}} END {for (key in value) print key value[key]}' \
        "$WORK/keys" | grep -v ^last | sort >"$WORK/newest"
    seq 1 4000 | awk -v step="$1" '{value[$1 % 50] = $1 " of step " step} END {for (key in value) if (key % 4) print "key-" key "  " value[key]}' |
        sort >"$WORK/wanted"
    diff "$WORK/wanted" "$WORK/newest" >"$WORK/diff" || { head -20 "$WORK/diff" >&2; fail "$KIND: not what step $1 set last"; }
}

# oldest: what only a Kafka 3 leaves behind. Settings that Kafka 4 does not know, of the broker and of topics; a group; an idempotent
# producer, whose next sequence is 1; and records from before Kafka 0.11, as they lie in a directory that has been upgraded ever since.
oldest() {
    make old-settings 2 cleanup.policy=compact message.format.version=2.8 message.downconversion.enable=false
    make old-records 1 segment.bytes=1048576 message.timestamp.difference.max.ms=86400000000
    make old-formats 1 message.format.version=0.10.2 retention.ms=-1
    local codec
    for codec in none gzip snappy lz4 zstd; do
        seq 1 200 | sed "s/.*/key-&:$codec &/" | kcat -b "$BROKER" -P -t old-records -K : -z $codec -H of=old || fail "kcat, $codec"
    done
    seq 1 200 | sed "s/.*/key-&:&/" | kcat -b "$BROKER" -P -t old-settings -K : || fail "kcat"
    timeout 60 kcat -b "$BROKER" -q -u -G of-old-members old-records -c 20 -X auto.offset.reset=earliest >/dev/null 2>&1 || fail "an old group"
    old_answer=$(old_sequence 0)
    [[ $old_answer = ok* ]] || fail "an old producer was answered with '$old_answer'"
    new_ids
}
old_sequence() { "$CACHE/bin/sequence" -broker "$BROKER" -topic old-records -producer 3939 -at "$began" -sequence "$1"; }

# found STATE: the broker, just started, tells what the one before it left.
found() {
    state "$WORK/found"
    grep -q '^topic old-formats' "$1" || sed -i '/old-formats[/ :]/d' "$WORK/found"
    diff -a "$1" "$WORK/found" >"$WORK/diff" || { cut -c1-250 "$WORK/diff" | head -20 >&2; fail "step $step, $KIND: it is not what was left in ${1##*/}"; }
    [ "$(old_sequence 0)" = "$old_answer" ] || fail "step $step, $KIND: an old producer's repeated batch was answered otherwise than '$old_answer'"
}

# orphan: a log without a topic. Millstream quarantines it, and Kafka then has to start beside the entry and leave it alone.
orphan() {
    cp -r "$dir/data/plain-1-0" "$dir/data/orphan-0"
    printf 'version: 0\ntopic_id: b3JwaGFuLW9mLWEtdGVzdA' >"$dir/data/orphan-0/partition.metadata"
    cp "$dir/data/orphan-0/00000000000000000000.log" "$WORK/orphan.log"
}

# upgraded: as Kafka's guide says, once the new version runs.
upgraded() {
    java_run $TOOLS.FeatureCommand --bootstrap-server "$BROKER" upgrade --release-version $KAFKA_RELEASE >"$WORK/out" 2>&1 ||
        { cat "$WORK/out" >&2; fail "kafka-features upgrade"; }
}

# The directory's way to the present version.
step=0 tested=$KIND KIND=kafka
for version in "$@"; do
    JARS=$CACHE/kafka-versions/$version KAFKA_RELEASE=${version%.*} broker_start "$dir" log.cleaner.backoff.ms=500 \
        log.message.format.version=2.8 inter.broker.protocol.version=3.8 log.message.downconversion.enable=false offsets.commit.required.acks=-1
    if [ "$version" = "$1" ]; then oldest; else found "$WORK/left-0"; fi
    state "$WORK/left-0"
    broker_stop
    if [ "$version" = "$1" ]; then
        python3 "$HERE/python/old_formats.py" "$dir/data/old-formats-0/00000000000000000000.log" || fail "no old formats"
        # Of what lies there now the next broker tells first; and no Kafka 4 tells of settings that it does not know.
        sed -i -E '/old-formats[/ :]|: message\.(format|downconversion|timestamp\.difference)\./d' "$WORK/left-0"
    fi
done

for KIND in kafka "$tested" kafka "$tested"; do
    step=$((step + 1))
    [ "$step/$KIND" != 2/millstream ] || orphan
    broker_start "$dir"
    found "$WORK/left-$((step - 1))"
    [ $step -gt 1 ] || upgraded
    add $step
    compacted $step
    grouped $step
    connected $step
    state "$WORK/left-$step"
    broker_stop
    [ ! -e "$WORK/orphan.log" ] || cmp "$WORK/orphan.log" "$dir"/data/orphan-0.*-stray/00000000000000000000.log ||
        fail "step $step, $KIND: the quarantined log is missing or changed"
    java_run $TOOLS.DumpLogSegments --deep-iteration --files "$(find "$dir/data/compacted-0" -name "*.log" | sort | paste -sd,)" >"$WORK/dump" 2>&1 ||
        { tail "$WORK/dump" >&2; fail "kafka-dump-log of step $step"; }
    if grep -iE "exception|mismatch|corrupt|isvalid: false" "$WORK/dump" >&2; then fail "step $step: kafka-dump-log found faults"; fi
    say "step $step, $KIND: $(grep -c '^topic .*: id' "$WORK/left-$step") topics, $(awk '/^records / {n += $3} END {print n}' "$WORK/left-$step") records"
done
say "both ways: all checks passed"
