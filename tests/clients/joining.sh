#!/usr/bin/env bash
# joining.sh [MEMBERS...]: how soon a consumer that joins a settled group (KIP-848) gets its first record, for groups that
# have so many members with it (java/Joining.java), and what 2,000 members that only send heartbeats cost the broker
# (python/idle_members.py); by Apache Kafka and then by the broker under test, each as it is set by default. It fails where
# the broker under test is slower, takes more than 1.5 times the processor time, or lets a consumer that joins a group of at
# most 50 wait for more than 1.5 seconds.
# Consumers poll for POLL_MS at a time (default 100), and take several polls to begin with a partition.
set -u -o pipefail
source "$(dirname "$0")/broker.sh"
work_dir joining
[ $# -gt 0 ] || set -- 3 20 200
tested=$KIND
export KAFKA_HEAP="-Xms256m -Xmx768m"
for side in kafka tested; do
    if [ $side = kafka ]; then KIND=kafka; else KIND=$tested; fi
    broker_start "$WORK/$side" offsets.topic.num.partitions=5
    for members in "$@"; do
        java -Xmx1g -XX:+UseSerialGC -Dlog4j2.configurationFile="$HERE/java/log4j2.xml" -cp "$CACHE/classes:$CACHE/jars/*" \
            Joining "$BROKER" $side "$members" $((members < 100 ? 5 : 3)) "${POLL_MS:-100}" >>"$WORK/joins" || fail "joining a group of $members, $side"
    done
    for groups in 20 1; do
        figures=$("$ROOT/tests/launch" tests.clients.python.idle_members "$BROKER" "$BROKER_PID" $groups $((2000 / groups)) 20) || fail "idle members, $side"
        printf '%s\t%s\n' $side "$figures" >>"$WORK/idle"
    done
    broker_stop
done
awk -F '\t' -v tested="$tested" '
    function name(side) { return side == "tested" ? tested : side }
    FNR == 1 && NR == 1 { print "from the first poll to the first record, ms\nbroker      members  median  longest" }
    FNR == 1 && NR > 1 { print "members that only send heartbeats\nbroker      groups  members of each  heartbeats/s  processor time, ms/s" }
    FILENAME ~ /joins$/ {
        printf "%-11s %7d %7d %8d\n", name($1), $2, $3, $4
        if ($1 == "kafka") median[$2] = $3
        else if ($3 > median[$2]) worse = worse "\nslower than Apache Kafka: joining a group of " $2
        if ($1 == "tested" && $2 <= 50 && $4 > 1500) worse = worse "\nmore than 1.5 s: joining a group of " $2
    }
    FILENAME ~ /idle$/ {
        printf "%-11s %6d %16d %13d %21d\n", name($1), $2, $3, $4, $5
        if ($1 == "kafka") cost[$2] = $5
        else if ($5 > 1.5 * cost[$2]) worse = worse "\nmore than 1.5 times the processor time of Apache Kafka: " $2 " groups of " $3
    }
    END { if (worse) { print substr(worse, 2); exit 1 } }' "$WORK/joins" "$WORK/idle" || fail "groups settle too late, or cost too much"
