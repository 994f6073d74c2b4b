#!/usr/bin/env bash
# authentication.sh CLIENT...: each client logs in with every SASL mechanism over TLS and with a certificate, writes a
# record and reads it back, and is refused with a wrong password. Only `alice` is authorized, so a round trip also
# proves the principal. The broker fetches its OAuth keys from python/identity_provider.py over HTTPS.
set -u -o pipefail
# shellcheck source=/dev/null
source "$(dirname "$0")/broker.sh"
work_dir authentication
read -r port controller sasl mutual expiring provider < <(free_ports 6)
export CACHE SECRETS=$WORK PASSWORD=correct-horse TOKEN_URL=https://localhost:$provider/token
export SASL_BROKER=localhost:$sasl MUTUAL_BROKER=localhost:$mutual EXPIRING_BROKER=localhost:$expiring
security=org.apache.kafka.common.security
jwks_url=https://localhost:$provider/keys

make_certificates() (
    cd "$WORK" || exit
    openssl req -x509 -newkey rsa:2048 -nodes -keyout ca.key -out ca.pem -subj /CN=authority \
        -addext keyUsage=keyCertSign || exit
    for name in localhost alice; do
        openssl req -x509 -newkey rsa:2048 -nodes -keyout $name.key -out $name.pem -subj /CN=$name -CA ca.pem \
            -CAkey ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:$name || exit
        openssl pkcs12 -export -inkey $name.key -in $name.pem -out $name.p12 -passout env:PASSWORD || exit
    done
)
make_certificates 2>"$WORK/openssl.log" || fail "openssl: $(tail -n 3 "$WORK/openssl.log")"
python3 "$HERE/python/identity_provider.py" "$provider" &
BROKER_PID=$! broker_wait "$provider"

listeners=INTERNAL://127.0.0.1:$port,CONTROLLER://127.0.0.1:$controller
listeners+=,SASL://$SASL_BROKER,MUTUAL://$MUTUAL_BROKER,EXPIRING://$EXPIRING_BROKER
plain="$security.plain.PlainLoginModule required username=alice password=$PASSWORD user_alice=$PASSWORD;"
oauth="$security.oauthbearer.OAuthBearerLoginModule required clientId=alice clientSecret=$PASSWORD"
oauth+=" ssl.truststore.type=PEM ssl.truststore.location=\"$WORK/ca.pem\";"
mkdir "$WORK/broker"
echo "$port" >"$WORK/broker/port"
kafka_properties "$WORK/broker" "$port" "$controller" | cat - /dev/fd/3 >"$WORK/broker/server.properties" 3<<END
listeners=$listeners
advertised.listeners=$listeners
listener.security.protocol.map=INTERNAL:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT,SASL:SASL_SSL,MUTUAL:SSL,EXPIRING:SASL_SSL
inter.broker.listener.name=INTERNAL
group.initial.rebalance.delay.ms=0
offsets.topic.num.partitions=1
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:alice;User:CN=alice
ssl.keystore.location=$WORK/localhost.p12
ssl.keystore.password=$PASSWORD
ssl.truststore.type=PEM
ssl.truststore.location=$WORK/ca.pem
listener.name.mutual.ssl.client.auth=required
sasl.enabled.mechanisms=PLAIN
sasl.mechanism.inter.broker.protocol=PLAIN
sasl.mechanism.controller.protocol=PLAIN
listener.name.internal.plain.sasl.jaas.config=$plain
listener.name.controller.plain.sasl.jaas.config=$plain
listener.name.expiring.plain.sasl.jaas.config=$plain
listener.name.expiring.plain.connections.max.reauth.ms=2000
listener.name.sasl.sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER
listener.name.sasl.plain.sasl.jaas.config=$plain
listener.name.sasl.scram-sha-256.sasl.jaas.config=$security.scram.ScramLoginModule required;
listener.name.sasl.scram-sha-512.sasl.jaas.config=$security.scram.ScramLoginModule required;
listener.name.sasl.oauthbearer.sasl.jaas.config=$oauth
listener.name.sasl.oauthbearer.sasl.server.callback.handler.class=$security.oauthbearer.OAuthBearerValidatorCallbackHandler
sasl.oauthbearer.jwks.endpoint.url=$jwks_url
sasl.oauthbearer.expected.audience=kafka
sasl.oauthbearer.expected.issuer=provider
END
PROPERTIES=1 broker_start "$WORK/broker"

# millstream MECHANISM ARGUMENT...: the command line as alice.
millstream() {
    local module=$plain
    [ "$1" != OAUTHBEARER ] || module=$oauth
    printf '%s\n' security.protocol=SASL_SSL "ssl.truststore.location=$WORK/ca.pem" "sasl.mechanism=$1" \
        "sasl.jaas.config=$module" "sasl.oauthbearer.token.endpoint.url=$TOKEN_URL" >"$WORK/client.properties"
    "$MILLSTREAM" "${@:2}" --bootstrap-server "$SASL_BROKER" --command-config "$WORK/client.properties"
}
millstream PLAIN users set alice <<<"$PASSWORD" >/dev/null || fail "cannot create the SCRAM user"
millstream PLAIN topics create logins --partitions 1 >/dev/null || fail "cannot create the topic"

command_line() {
    for mechanism in PLAIN SCRAM-SHA-256 SCRAM-SHA-512 OAUTHBEARER; do
        millstream $mechanism produce logins <<<$mechanism && echo "ok $mechanism" || return
    done
    # Without the trust store, the client secret must not be sent to the provider.
    ! oauth="${oauth%% ssl.*};" millstream OAUTHBEARER users list 2>"$WORK/untrusted" &&
        grep -q 'certificate verify failed' "$WORK/untrusted" && echo "ok untrusted provider"
}

java_logins() {
    [ -f "$WORK/ca.p12" ] || keytool -importcert -noprompt -file "$WORK/ca.pem" -keystore "$WORK/ca.p12" -storepass "$PASSWORD"
    JARS=$1 java_run -Dorg.apache.kafka.sasl.oauthbearer.allowed.urls="$TOKEN_URL" Logins
}

rejections() { grep -c 'user "alice": wrong password' "$WORK/broker/broker.log"; }

for client in "$@"; do
    before=$(rejections)
    case $client in
        millstream) command_line ;;
        kafka-go | franz-go | sarama) "$CACHE/bin/logins" "$client" ;;
        confluent-kafka | kafka-python | aiokafka) "$CACHE/venv/bin/python" "$HERE/python/logins.py" "$client" ;;
        older-*) "$CACHE/venv-older/bin/python" "$HERE/python/logins.py" "${client#older-}" ;;
        kafkajs) node "$HERE/node/logins.js" ;;
        java) java_logins "$CACHE/jars" ;;
        java-*) java_logins "$CACHE/java-versions/${client#java-}" ;;
        *) fail "unknown client $client" ;;
    esac | sed "s/^/$client: /" || fail "$client"
    [ "$client" = millstream ] || [ "$(rejections)" -gt "$before" ] || fail "$client: no wrong password was logged"
done
broker_stop
if grep -F -e "$PASSWORD" -e "$(<"$WORK/token")" "$WORK/broker/broker.log"; then fail "the log holds a secret"; fi
