#!/usr/bin/env bash
# compare-credentials.sh: the commands of credential-commands.txt against Apache Kafka and the broker under test, as in
# compare-tools.sh, with no difference allowed. Both directories come from `kafka-storage format --add-scram`. Then the
# broker under test takes over Kafka's directory and must accept the user and the token that Kafka has created.
set -u -o pipefail
# shellcheck source=/dev/null
source "$(dirname "$0")/broker.sh"
work_dir compare-tools
export PROPERTIES=1
module='org.apache.kafka.common.security.scram.ScramLoginModule required'

# start NAME: a broker whose only user is admin. Kafka's own connection to its controller is anonymous.
start() {
    local directory=$WORK/$1 port controller
    read -r port controller < <(free_ports 2)
    mkdir "$directory"
    echo "$port" >"$directory/port"
    {
        kafka_properties "$directory" "$port" "$controller" | sed 's/=PLAINTEXT/=SASL_PLAINTEXT/'
        printf '%s\n' sasl.enabled.mechanisms=SCRAM-SHA-512 sasl.mechanism.inter.broker.protocol=SCRAM-SHA-512 \
            "listener.name.sasl_plaintext.scram-sha-512.sasl.jaas.config=$module username=admin password=admin-secret;" \
            authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer \
            'super.users=User:admin;User:ANONYMOUS' delegation.token.secret.key=token-secret
    } >"$directory/server.properties"
    java_run kafka.tools.StorageTool format --standalone -t Y3JlZGVudGlhbHMtdGVzdA -c "$directory/server.properties" \
        --add-scram 'SCRAM-SHA-512=[name=admin,password=admin-secret]' >/dev/null || fail "cannot format $directory"
    broker_start "$directory"
    # Kafka listens before it serves.
    printf '%s\n' security.protocol=SASL_PLAINTEXT sasl.mechanism=SCRAM-SHA-512 sasl.username=admin \
        sasl.password=admin-secret >"$directory/admin"
    "$MILLSTREAM" users list admin --bootstrap-server "$BROKER" --command-config "$directory/admin" >/dev/null ||
        fail "the user from --add-scram cannot log in to $1"
}

KIND=kafka start kafka
reference=$BROKER reference_pid=$BROKER_PID
start tested
settings='security.protocol=SASL_PLAINTEXT\\nsasl.mechanism=SCRAM-SHA-512\\nsasl.jaas.config='$module
sed -E "s|^login (\w+) (.*)|file \1 '$settings \2;'|; s|^(\w+): (.*)|\2 --command-config @DIR@/\1|" \
    "$HERE/credential-commands.txt" >"$WORK/commands"
java -Xmx512m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -Dlog4j2.configurationFile="$HERE/java/log4j2.xml" \
    -cp "$CACHE/classes:$CACHE/jars/*" Tools "$WORK/commands" "$WORK/out" \
    "kafka=$reference=$WORK/kafka" "tested=$BROKER=$WORK/tested" >/dev/null || fail "the commands"
broker_stop
BROKER=$reference BROKER_PID=$reference_pid KIND=kafka broker_stop
python3 "$HERE/python/compare_tools.py" /dev/null "$WORK/out" || fail "the tools' answers differ"

broker_start "$WORK/kafka"
for login in alice token; do
    "$MILLSTREAM" topics list --bootstrap-server "$BROKER" --command-config "$WORK/kafka/$login" >/dev/null ||
        fail "the login '$login' from Kafka's directory"
done
broker_stop
