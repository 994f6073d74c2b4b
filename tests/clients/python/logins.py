"""logins.py LIBRARY: the Python clients of authentication.sh. Each function writes a value and returns what it reads.

The older librdkafka repeats its SCRAM nonce, and the older kafka-python sends bare tokens after SaslHandshake v0."""

import asyncio
import logging
import os
import ssl
import sys
import time
import uuid
from pathlib import Path

SECRETS = Path(os.environ["SECRETS"])
TOKEN = (SECRETS / "token").read_text()
TOPIC = "logins"
MUTUAL_TLS = "mutual-TLS"
WRONG = "wrong"


def confluent(mechanism, password, value):
    from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

    config = {"ssl.ca.location": str(SECRETS / "ca.pem"), "broker.address.family": "v4", "log_level": 0}
    if mechanism == MUTUAL_TLS:
        config |= {"bootstrap.servers": os.environ["MUTUAL_BROKER"], "security.protocol": "SSL",
                   "ssl.certificate.location": str(SECRETS / "alice.pem"),
                   "ssl.key.location": str(SECRETS / "alice.key")}
    else:
        config |= {"bootstrap.servers": os.environ["SASL_BROKER"], "security.protocol": "SASL_SSL",
                   "sasl.mechanism": mechanism, "sasl.username": "alice", "sasl.password": password}
    if mechanism == "OAUTHBEARER":
        config["oauth_cb"] = lambda _: (TOKEN, time.time() + 600)
    offsets, errors = [], []
    producer = Producer(config | {"error_cb": errors.append})
    producer.produce(TOPIC, value, on_delivery=lambda _, message: offsets.append(message.offset()))
    # `flush` would raise the error of a login only after its timeout.
    deadline = time.monotonic() + 30
    while not offsets and not errors and time.monotonic() < deadline:
        producer.poll(0.1)
    # An undelivered record keeps the producer alive, and its next login would race with OpenSSL's cleanup at exit.
    producer.purge()
    producer.flush(30)
    if errors:
        raise KafkaException(errors[0])
    consumer = Consumer(config | {"group.id": "logins", "enable.auto.commit": False, "fetch.wait.max.ms": 10})
    consumer.assign([TopicPartition(TOPIC, 0, offsets[0])])
    message = consumer.poll(30)
    consumer.close()
    return message.value()


def options(mechanism, password, token_provider):
    """The arguments that kafka-python and aiokafka share."""
    context = ssl.create_default_context(cafile=SECRETS / "ca.pem")
    if mechanism == MUTUAL_TLS:
        context.load_cert_chain(SECRETS / "alice.pem", SECRETS / "alice.key")
        return dict(bootstrap_servers=os.environ["MUTUAL_BROKER"], security_protocol="SSL", ssl_context=context)
    return dict(bootstrap_servers=os.environ["SASL_BROKER"], security_protocol="SASL_SSL", ssl_context=context,
                sasl_mechanism=mechanism, sasl_plain_username="alice", sasl_plain_password=password,
                sasl_oauth_token_provider=token_provider)


def kafka_python(mechanism, password, value):
    from kafka import KafkaConsumer, KafkaProducer, TopicPartition
    try:
        from kafka.net.sasl.oauth import AbstractTokenProvider
    except ImportError:
        from kafka.oauth import AbstractTokenProvider

    class Provider(AbstractTokenProvider):
        def token(self):
            return TOKEN

    config = options(mechanism, password, Provider())
    # It retries a wrong password until this timeout.
    if password == WRONG and "bootstrap_timeout_ms" in KafkaProducer.DEFAULT_CONFIG:
        config["bootstrap_timeout_ms"] = 2000
    producer = KafkaProducer(**config)
    offset = producer.send(TOPIC, value).get(30).offset
    producer.close()
    consumer, partition = KafkaConsumer(**config, consumer_timeout_ms=30_000), TopicPartition(TOPIC, 0)
    consumer.assign([partition])
    consumer.seek(partition, offset)
    record = next(consumer)
    consumer.close()
    return record.value


def aiokafka(mechanism, password, value):
    from aiokafka import AIOKafkaConsumer, AIOKafkaProducer
    from aiokafka.abc import AbstractTokenProvider

    class Provider(AbstractTokenProvider):
        async def token(self):
            return TOKEN

    async def run():
        config = options(mechanism, password, Provider())
        async with AIOKafkaProducer(**config) as producer, AIOKafkaConsumer(**config) as consumer:
            written = await producer.send_and_wait(TOPIC, value)
            consumer.assign([written.topic_partition])
            consumer.seek(written.topic_partition, written.offset)
            return (await consumer.getone()).value

    return asyncio.run(asyncio.wait_for(run(), 30))


def main(library):
    round_trip = {"confluent-kafka": confluent, "kafka-python": kafka_python, "aiokafka": aiokafka}[library]
    for mechanism in "PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER", MUTUAL_TLS:
        value = uuid.uuid4().hex.encode()
        assert round_trip(mechanism, os.environ["PASSWORD"], value) == value, mechanism
        print("ok", mechanism)
    logging.disable()
    try:
        round_trip("SCRAM-SHA-512", WRONG, b"intruder")
    except Exception as error:  # The type varies by version; authentication.sh checks the cause in the broker's log.
        print("ok wrong password:", type(error).__name__)
    else:
        sys.exit("a wrong password was accepted")


main(sys.argv[1])
