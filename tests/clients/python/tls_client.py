"""The librdkafka client of tls.py, which describes its arguments, input and output."""

import os
import sys
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition


class Client:
    def __init__(self, broker, version):
        self.broker, self.producer, self.consumer = broker, None, None
        # librdkafka has no property for the version, but its OpenSSL reads this file when the first client is created.
        path = Path(f"{version}.cnf")
        path.write_text("openssl_conf=init\n[init]\nssl_conf=ssl\n[ssl]\nsystem_default=tls\n"
                        f"[tls]\nMinProtocol={version}\nMaxProtocol={version}\n")
        os.environ["OPENSSL_CONF"] = str(path)

    def open(self, topic, authority):
        if self.consumer is not None:
            self.consumer.close()
        config = {"bootstrap.servers": self.broker, "security.protocol": "SSL", "ssl.ca.location": authority,
                  "ssl.certificate.location": "alice.crt", "ssl.key.location": "alice.key", "log_level": 4}
        self.producer = Producer(config | {"enable.idempotence": True})
        self.consumer = Consumer(config | {"group.id": topic, "enable.auto.commit": False,
                                           "max.partition.fetch.bytes": 16 << 20})
        self.consumer.assign([TopicPartition(topic, 0, 0)])
        return "ok"

    def write(self, topic, *values):
        errors = []
        for value in values:
            self.producer.produce(topic, value, on_delivery=lambda error, _: errors.append(error))
        self.producer.flush()
        error = next(filter(None, errors), None)
        if error and error.code() != KafkaError.TOPIC_AUTHORIZATION_FAILED:
            raise KafkaException(error)
        return "denied" if error else "ok"

    def read(self, count):
        values = []
        for message in self.consumer.consume(int(count)):
            if message.error():
                raise KafkaException(message.error())
            values.append(message.value().decode())
        return " ".join(values)


if __name__ == "__main__":
    client = Client(*sys.argv[1:])
    for line in sys.stdin:
        command, *arguments = line.split()
        print(getattr(client, command)(*arguments), flush=True)
