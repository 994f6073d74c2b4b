#!/usr/bin/env bash
# applications.sh [SECONDS...]: Kafka Connect with file sinks, MirrorMaker 2 and Kafka Streams' word count live through what
# happens to brokers. Both brokers are away for each of these SECONDS (default 1 and 10), killed the odd times and stopped the
# even ones, while numbers come in; then a topic beside others of a sink is deleted, and one is deleted and made again.
#   - each number has its effect: a line in the sink's file, a record in the mirrored topic, a count of its word;
#   - a sink gets what is written to the topic made again, and to the one beside it;
#   - the clients, idle again, fetch as seldom as before, which is as often as they ask Apache Kafka.
set -u -o pipefail
source "$(dirname "$0")/broker.sh"
[ $# -gt 0 ] || set -- 1 10
work_dir applications
export CACHE
# Seven consumers have nothing to read, and each asks twice a second.
: "${IDLE_FETCHES:=20}"

read -r near_metrics far_metrics rest < <(free_ports 3)
settings=(offsets.topic.num.partitions=5 group.initial.rebalance.delay.ms=0 auto.create.topics.enable=false)
declare -A address pid

# start NAME, stop NAME, kill_broker NAME: one of the two brokers, `near` and `far`.
start() {
    local metrics=$1_metrics
    if [ "$KIND" = kafka ]; then
        KAFKA_HEAP="-Xms256m -Xmx768m -Djava.rmi.server.hostname=127.0.0.1 -Dcom.sun.management.jmxremote.host=127.0.0.1
            -Dcom.sun.management.jmxremote.port=${!metrics} -Dcom.sun.management.jmxremote.rmi.port=${!metrics}
            -Dcom.sun.management.jmxremote.authenticate=false -Dcom.sun.management.jmxremote.ssl=false" \
            broker_start "$WORK/$1" "${settings[@]}"
    else
        broker_start "$WORK/$1" "${settings[@]}" "millstream.metrics.listener=127.0.0.1:${!metrics}"
    fi
    address[$1]=$BROKER pid[$1]=$BROKER_PID
}
of() { BROKER=${address[$1]} BROKER_PID=${pid[$1]}; }
beside() { of "$1"; "$CACHE/venv/bin/python" "$HERE/python/beside.py" <<<"$2" >/dev/null || fail "$2"; }

# fetches: how many the two brokers have answered.
fetches() {
    if [ "$KIND" = kafka ]; then
        java -cp "$CACHE/classes" Fetches "$near_metrics" "$far_metrics"
    else
        curl -sf "http://127.0.0.1:$near_metrics/metrics" "http://127.0.0.1:$far_metrics/metrics" |
            awk '/^kafka_network_requestmetrics_requests_total{request="FetchConsumer"/ {n += $2} END {print n + 0}'
    fi
}
# fetch_rate: of a second, over five.
fetch_rate() {
    local first began=${EPOCHREALTIME/./} last
    first=$(fetches)
    sleep 5
    last=$(fetches)
    echo $(((last - first) * 1000000 / (${EPOCHREALTIME/./} - began)))
}

# soon WHAT COMMAND...: within a minute and a half the command says that it is so.
soon() {
    local began=$SECONDS what=$1
    shift
    until "$@"; do
        [ $SECONDS -lt $((began + 90)) ] || fail "$KIND: not within 90 s: $what"
        sleep 0.5
    done
    say "$SECONDS s: $what"
}

start far
start near
for topic in idle-kept idle-gone idle-remade sunk streams-plaintext-input streams-wordcount-output; do echo "{\"create\": \"$topic\", \"partitions\": 2, \"config\": {}}"; done >"$WORK/topics"
beside near "$(<"$WORK/topics")"
for topic in mirrored mirrored-remade; do beside far "{\"create\": \"$topic\", \"partitions\": 2, \"config\": {}}"; done

# A consumer that has been started again waits for the session of the one before, which could not say goodbye.
cat >"$WORK/connect.properties" <<EOF
bootstrap.servers=${address[near]}
group.id=connect
listeners=http://127.0.0.1:$rest
key.converter=org.apache.kafka.connect.storage.StringConverter
value.converter=org.apache.kafka.connect.storage.StringConverter
config.storage.topic=connect-configs
offset.storage.topic=connect-offsets
status.storage.topic=connect-status
config.storage.replication.factor=1
offset.storage.replication.factor=1
status.storage.replication.factor=1
offset.flush.interval.ms=1000
plugin.discovery=service_load
session.timeout.ms=6000
heartbeat.interval.ms=1000
consumer.session.timeout.ms=6000
consumer.heartbeat.interval.ms=1000
EOF
printf '%s\n' "bootstrap.servers=${address[near]}" "state.dir=$WORK/state" commit.interval.ms=500 session.timeout.ms=6000 heartbeat.interval.ms=1000 >"$WORK/streams.properties"
EXEC=exec JARS=$CACHE/connect java_run org.apache.kafka.connect.cli.ConnectDistributed "$WORK/connect.properties" >"$WORK/connect.log" 2>&1 &
EXEC=exec java_run org.apache.kafka.streams.examples.wordcount.WordCountDemo "$WORK/streams.properties" >"$WORK/streams.log" 2>&1 &

connector() { # NAME CLASS SETTING...
    local name=$1 pair
    printf '{"name": "%s", "connector.class": "%s"' "$name" "$2" >"$WORK/$name.json"
    shift 2
    for pair in "$@"; do printf ', "%s": "%s"' "${pair%%=*}" "${pair#*=}"; done >>"$WORK/$name.json"
    echo '}' >>"$WORK/$name.json"
    soon "the connector $name is there" curl -sf -o "$WORK/answer" -X PUT -H 'Content-Type: application/json' --data "@$WORK/$name.json" "http://127.0.0.1:$rest/connectors/$name/config"
}
connector sunk org.apache.kafka.connect.file.FileStreamSinkConnector topics=sunk file="$WORK/sunk"
# A consumer that refreshes its metadata between the deletion and the creation drops the topic from its pattern, and finds it
# again only at its next refresh.
connector idle org.apache.kafka.connect.file.FileStreamSinkConnector 'topics.regex=idle-.*' file="$WORK/idle" \
    consumer.override.metadata.max.age.ms=30000
connector mirror org.apache.kafka.connect.mirror.MirrorSourceConnector source.cluster.alias=far target.cluster.alias=near \
    source.cluster.bootstrap.servers="${address[far]}" target.cluster.bootstrap.servers="${address[near]}" topics='mirrored.*' \
    replication.factor=1 offset-syncs.topic.replication.factor=1 refresh.topics.interval.seconds=2 \
    key.converter=org.apache.kafka.connect.converters.ByteArrayConverter value.converter=org.apache.kafka.connect.converters.ByteArrayConverter

# Sends the lines of its standard input, however long the broker is away.
sender=(kcat -E -P -X enable.idempotence=true -X linger.ms=10)
put() { "${sender[@]}" -b "${address[$1]}" -t "$2" "${@:3}" 2>>"$WORK/put.err" || fail "records of $2"; } # BROKER TOPIC [FLAG...]
# What arrived: lines of a sink's file, records of a mirrored topic, words that were counted. Each once, as a repetition is allowed.
in_file() { [ "$(sort -u "$WORK/$1" 2>/dev/null | grep -c "$2")" = "$3" ]; }
values() { # TOPIC FORMAT
    kcat -b "${address[near]}" -q -C -t "$1" -o beginning -e -f "$2" "${@:3}" 2>/dev/null
}
mirrored() { [ "$(values "far.mirrored${2:-}" '%s\n' | sort -u | wc -l)" = "$1" ]; }
counted() { [ "$(values streams-wordcount-output '%k\n' | sort -u | wc -l)" = "$count" ]; }

for topic in kept gone remade; do seq 100 | sed "s/^/first $topic /" | put near idle-$topic; done
soon "the idle sink has its first records" in_file idle '^first ' 300
seq 100 | sed "s/^/first /" | put far mirrored-remade
soon "the first records are mirrored" mirrored 100 -remade
before=$(fetch_rate)
say "$SECONDS s: idle, the clients fetch $before times a second"

# Numbers come for as long as the file is there.
touch "$WORK/feeding" "$WORK/numbers"
python3 - "$WORK/feeding" >"$WORK/numbers" <<'PY' &
import itertools, os, sys, time
for n in itertools.count(1):
    print(n, flush=True)
    time.sleep(0.005)
    if not os.path.exists(sys.argv[1]):
        break
PY
feeder=$!
senders=()
for topic in near/sunk far/mirrored near/streams-plaintext-input; do
    "${sender[@]}" -b "${address[${topic%/*}]}" -t "${topic#*/}" 2>>"$WORK/put.err" < <(tail -n +1 -s 0.1 -f --pid=$feeder "$WORK/numbers") &
    senders+=($!)
done

times=0
for absence in "$@"; do
    sleep 1
    times=$((times + 1))
    for name in near far; do
        of $name
        if [ $((times % 2)) = 1 ]; then broker_kill; else broker_stop; fi
    done
    sleep "$absence"
    start far
    start near
    say "$SECONDS s: both brokers were away for $absence s"
done
sleep 1

beside near '{"delete": "idle-gone"}'
beside near '{"delete": "idle-remade"}'
beside far '{"delete": "mirrored-remade"}'
sleep 1
beside near '{"create": "idle-remade", "partitions": 2, "config": {}}'
beside far '{"create": "mirrored-remade", "partitions": 2, "config": {}}'
seq 20 | sed "s/^/second kept /" | put near idle-kept

rm "$WORK/feeding"
for sending in $feeder "${senders[@]}"; do wait "$sending" || fail "not every number was sent"; done
count=$(wc -l <"$WORK/numbers")
say "$SECONDS s: $count numbers were sent"

soon "the busy sink has every number" in_file sunk . "$count"
soon "the mirrored topic has every number" mirrored "$count"
soon "the word count has every number" counted
soon "the idle sink has the records of the topic beside the deleted one" in_file idle '^second kept' 20

# A Java consumer takes a re-created topic for a truncated one and resumes at its log end offset, also with Apache Kafka. It
# therefore skips what was written before it noticed, and only records written after a delivered probe are due.
# probe_arrived BROKER TOPIC CHECK...: writes a probe to each partition, then runs the check.
probe_arrived() {
    local partition
    for partition in 0 1; do echo "probe $partition" | put "$1" "$2" -p $partition; done
    "${@:3}"
}
soon "the idle sink follows the topic that was made again" probe_arrived near idle-remade in_file idle '^probe ' 2
soon "the mirror follows the topic that was made again" probe_arrived far mirrored-remade mirrored 102 -remade
seq 20 | sed "s/^/second remade /" | put near idle-remade
seq 20 | sed "s/^/second /" | put far mirrored-remade
soon "the idle sink has the records of the topic that was made again" in_file idle '^second remade' 20
soon "the records of the topic that was made again are mirrored" mirrored 122 -remade

after=$(fetch_rate)
say "$SECONDS s: idle, the clients fetch $after times a second"
[ "$before" -le "$IDLE_FETCHES" ] && [ "$after" -le "$IDLE_FETCHES" ] || fail "idle clients fetch $before and then $after times a second"
for name in near far; do of $name; broker_stop; done
say "applications: all checks passed"
