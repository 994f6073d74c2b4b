"""Writers of Avro, Protobuf and JSON Schema evolve their schemas while the leader of `_schemas` is killed.

They use Confluent's Python serializers, and kafkajs's client in writer.js. Their topics require registered ids.
Afterwards every node has the same schema for each id, and every record decodes.
"""

import json
import os
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import httpx2
from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.schema_registry import SchemaRegistryClient, header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.error import SchemaRegistryError
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory

from tests.harness import Cluster, free_ports, say, wait

PATIENCE_SECONDS = 120
# The versions that each writer registers before the kill, without the node, and with it again.
VERSIONS_PER_PHASE = 4
VERSIONS_MAX = 200


def fields(version):
    """The record of a version, which has one field more than the one before.

    The numbers are large, because the deserializers refuse values of less than six bytes even with a header.
    """
    return {f"f{index}": 10**9 + version for index in range(1, version + 1)}


def avro(client, version, conf):
    listed = [{"name": name, "type": "int", "default": 0} for name in fields(version)]
    schema = {"type": "record", "name": "Event", "fields": listed}
    return AvroSerializer(client, json.dumps(schema), conf=conf), fields(version)


def json_schema(client, version, conf):
    properties = {name: {"type": "integer"} for name in fields(version)}
    schema = {"title": "Event", "type": "object", "properties": properties, "additionalProperties": False}
    return JSONSerializer(json.dumps(schema), client, conf=conf), fields(version)


def message_class(version):
    file = descriptor_pb2.FileDescriptorProto(name="event.proto", package="shop", syntax="proto3")
    message, kinds = file.message_type.add(name="Event"), descriptor_pb2.FieldDescriptorProto
    for number, name in enumerate(fields(version), 1):
        message.field.add(name=name, number=number, type=kinds.TYPE_INT32, label=kinds.LABEL_OPTIONAL)
    pool = descriptor_pool.DescriptorPool()
    pool.Add(file)
    return message_factory.GetMessageClass(pool.FindMessageTypeByName("shop.Event"))


def protobuf(client, version, conf):
    event = message_class(version)
    return ProtobufSerializer(event, client, conf), event(**fields(version))


def read_protobuf(client):
    deserializer = ProtobufDeserializer(message_class(VERSIONS_MAX), {}, client)
    return lambda payload, context: json_format.MessageToDict(deserializer(payload, context))


FORMATS = {
    "avro": (avro, AvroDeserializer),
    "protobuf": (protobuf, read_protobuf),
    "json": (json_schema, lambda client: JSONDeserializer(None, schema_registry_client=client)),
}


def retried(call):
    """Repeats a call while the registries are unavailable. Any other error is a failure."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while True:
        try:
            return call()
        except (SchemaRegistryError, httpx2.TransportError) as error:
            if getattr(error, "http_status_code", 500) < 500 or time.monotonic() > deadline:
                raise
            say(f"retrying after: {error}")
            time.sleep(0.1)


def send(producer, topic, payload, headers=None):
    """The error of one record, or None."""
    errors = []
    producer.produce(topic, payload, headers=headers, on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(PATIENCE_SECONDS) == 0
    return errors[0]


def write(cluster, urls, topic, written, is_done):
    client = SchemaRegistryClient({"url": ",".join(urls), "retries.wait.ms": 50, "retries.max.wait.ms": 200})
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True, "log_level": 0})
    for version in range(1, VERSIONS_MAX + 1):
        conf = {"schema.id.serializer": header_schema_id_serializer} if version % 2 == 0 else {}
        serializer, value = FORMATS[topic][0](client, version, conf)
        context = SerializationContext(topic, MessageField.VALUE, [])
        payload = retried(lambda: serializer(value, context))  # noqa: B023
        error = send(producer, topic, payload, context.headers)
        assert error is None, f"version {version} of {topic}: {error}"
        written[topic] = version
        if is_done.wait(0.02 * version):
            return


def write_in_javascript(cluster, urls, written, is_done):
    command = ["node", Path(__file__).with_name("writer.js"), cluster.bootstrap, ",".join(urls)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as writer:
        stop = threading.Timer(0, lambda: is_done.wait() and writer.stdin.close())
        limit = threading.Timer(5 * PATIENCE_SECONDS, writer.kill)
        for timer in stop, limit:
            timer.daemon = True
            timer.start()
        for line in writer.stdout:
            written["js"] = int(line)
        limit.cancel()
    assert writer.returncode == 0, "writer.js has failed"


def read(cluster, url, topic, count):
    deserializer = FORMATS[topic][1](SchemaRegistryClient({"url": url}))
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "unused", "enable.auto.commit": False})
    consumer.assign([TopicPartition(topic, 0, 0)])
    for version in range(1, count + 1):
        message = consumer.poll(PATIENCE_SECONDS)
        context = SerializationContext(topic, MessageField.VALUE, message.headers())
        value = retried(lambda: deserializer(message.value(), context))  # noqa: B023
        assert value == fields(version), f"version {version} of {topic}: {value}"
    consumer.close()


def versions_at(url, topic):
    """The id and the schema of each version."""
    client, subject = SchemaRegistryClient({"url": url}), f"{topic}-value"
    found = [client.get_version(subject, version) for version in client.get_versions(subject)]
    return [(it.schema_id, it.schema.schema_str) for it in found]


def write_through_a_failover(cluster, urls):
    """Returns how many versions each topic has."""
    written, is_done = dict.fromkeys([*FORMATS, "js"], 0), threading.Event()
    with ThreadPoolExecutor() as pool:
        # Each writer begins with another node.
        writers = [
            pool.submit(write, cluster, urls[first:] + urls[:first], topic, written, is_done)
            for first, topic in enumerate(FORMATS)
        ]
        writers.append(pool.submit(write_in_javascript, cluster, urls, written, is_done))

        def let_them_write():
            goals = {topic: min(count + VERSIONS_PER_PHASE, VERSIONS_MAX) for topic, count in written.items()}

            def has_written():
                for writer in filter(lambda it: it.done(), writers):
                    writer.result()
                return all(written[topic] >= goal for topic, goal in goals.items())

            wait("the writers make progress", has_written, PATIENCE_SECONDS)

        try:
            let_them_write()
            [topic] = json.loads(cluster.eventually("topics", "describe", "_schemas", "--json"))["topics"]
            [partition] = topic["partitions"]
            assert len(partition["replicas"]) == 3, topic
            leader = cluster.brokers[partition["leader"] - 1]
            cluster.wait_until_stoppable(leader)
            say(f"killing {leader} after {written}")
            leader.kill()
            let_them_write()
            leader.start()
            cluster.wait_until_whole()
            let_them_write()
        finally:
            is_done.set()
        for writer in writers:
            writer.result()
    return written


def main():
    replication = {"default_replication_factor": "3", "min_insync_replicas": "2", "num_shards": "1"}
    with Cluster(Path(os.environ["WORK"]), 0, ["millstream"] * 3, voters=3, **replication) as cluster:
        addresses = [f"127.0.0.1:{port}" for port in free_ports(3)]
        urls = [f"http://{address}" for address in addresses]
        for node, address in zip(cluster.brokers, addresses, strict=True):
            node.properties["millstream.schema.registry.listener"] = address
        cluster.start()
        cluster.wait_until_whole()
        for topic in [*FORMATS, *(f"js-{name}" for name in FORMATS)]:
            cluster.millstream("topics", "create", topic, "--config", "confluent.value.schema.validation=true")
        written = write_through_a_failover(cluster, urls)

        ids = []
        for url, name in zip(urls, FORMATS, strict=True):
            for topic, count in (name, written[name]), (f"js-{name}", written["js"]):
                first, *others = (retried(lambda: versions_at(it, topic)) for it in urls)  # noqa: B023
                assert len(first) == count and others == [first, first], f"the versions of {topic}"
                ids += [number for number, _ in first]
            read(cluster, url, name, written[name])
        assert sorted(ids) == list(range(1, len(ids) + 1)), ids

        producer = Producer({"bootstrap.servers": cluster.bootstrap})
        for payload in b"plain text", b"\0\0\1\0\0unknown id":
            assert send(producer, "avro", payload).code() == KafkaError.INVALID_RECORD
        say(f"passed with {written}")


if __name__ == "__main__":
    main()
