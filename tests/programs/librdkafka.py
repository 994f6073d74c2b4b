"""Runs the steps of drivers.py with librdkafka."""

import json
import sys
import threading
import time
from concurrent.futures import Future
from contextlib import closing
from types import SimpleNamespace

from confluent_kafka import (
    Consumer,
    ConsumerGroupTopicPartitions,
    IsolationLevel,
    KafkaError,
    KafkaException,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import (
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    NewPartitions,
    NewTopic,
    OffsetSpec,
)

TIMEOUT_SECONDS = 120
PRODUCERS: dict[str, Producer] = {}
OUTPUT = threading.Lock()


def settings(step: SimpleNamespace) -> dict:
    return {"bootstrap.servers": ",".join(step.brokers), "socket.timeout.ms": TIMEOUT_SECONDS * 1000, "log_level": 3,
            "enable.metrics.push": False, "retry.backoff.ms": 20, "socket.nagle.disable": True}


def code(error: BaseException | None) -> int | str:
    """Kafka's error code, or the text of an error that has none."""
    if isinstance(error, KafkaException) and error.args[0].code() > 0:
        return error.args[0].code()
    return repr(error) if error else 0


def only(results: dict[object, Future]):
    [result] = results.values()
    return result.result()


def checked(partitions: list[TopicPartition]) -> list[TopicPartition]:
    for it in partitions:
        if it.error:
            raise KafkaException(it.error)
    return partitions


def administer(step: SimpleNamespace) -> object:
    admin = AdminClient(settings(step))
    match step.op:
        case "create":
            topics = [NewTopic(it, step.partitions, step.replicas, config=step.settings) for it in step.topics]
            return {topic: code(result.exception()) for topic, result in admin.create_topics(topics).items()}
        case "grow":
            counts = [NewPartitions(it, step.partitions) for it in step.topics]
            return {topic: code(result.exception()) for topic, result in admin.create_partitions(counts).items()}
        case "configure":
            operations = {True: AlterConfigOpType.DELETE, False: AlterConfigOpType.SET}
            changes = [ConfigEntry(name, value, incremental_operation=operations[value is None])
                       for name, value in step.settings.items()]
            only(admin.incremental_alter_configs([ConfigResource("topic", step.topic, incremental_configs=changes)]))
        case "describe":
            described = only(admin.describe_configs([ConfigResource("topic", step.topic)]))
            return {name: described[name].value for name in step.names}
        case "delete_records":
            only(admin.delete_records([TopicPartition(step.topic, step.partition, step.offset)]))
        case "offset":
            named = {-3: OffsetSpec.max_timestamp(), -2: OffsetSpec.earliest(), -1: OffsetSpec.latest()}
            wanted = named.get(step.timestamp) or OffsetSpec.for_timestamp(step.timestamp)
            level = IsolationLevel.READ_COMMITTED if step.read_committed else IsolationLevel.READ_UNCOMMITTED
            partition = TopicPartition(step.topic, step.partition)
            return only(admin.list_offsets({partition: wanted}, isolation_level=level)).offset
        case "commit":
            partition = TopicPartition(step.topic, step.partition, step.offset)
            offsets = ConsumerGroupTopicPartitions(step.group, [partition])
            checked(only(admin.alter_consumer_group_offsets([offsets])).topic_partitions)
        case "committed":
            listed = only(admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(step.group)]))
            return {it.partition: it.offset for it in checked(listed.topic_partitions)}
        case _:
            raise ValueError(f"unknown step {step.op}")
    return None


def open_producer(step: SimpleNamespace) -> Producer:
    # A batch is sent when it is flushed.
    common = settings(step) | {"compression.type": step.codec, "linger.ms": TIMEOUT_SECONDS * 1000,
                               "request.timeout.ms": TIMEOUT_SECONDS * 1000}
    producer = Producer(common | {
        "leader": {"acks": 1},
        "all": {"acks": "all"},
        "idempotent": {"enable.idempotence": True},
        "transactional": {"transactional.id": step.producer, "transaction.timeout.ms": 5 * TIMEOUT_SECONDS * 1000},
    }[step.guarantee])
    # Without metadata, the first batch would wait for a timer that fires once a second.
    producer.list_topics(step.topic, TIMEOUT_SECONDS)
    if step.guarantee == "transactional":
        producer.init_transactions(TIMEOUT_SECONDS)
    return producer


def produce(step: SimpleNamespace, producer: Producer) -> list[int]:
    reports = []
    for it in step.records:
        producer.produce(step.topic, it["value"], it["key"], it["partition"], timestamp=it["timestamp"],
                         headers={"trace": it["header"]} if it["header"] else {},
                         on_delivery=lambda error, message: reports.append((error, message.offset())))
    if producer.flush(TIMEOUT_SECONDS):
        raise TimeoutError
    for error, _ in reports:
        if error:
            raise KafkaException(error)
    return [offset for _, offset in reports]


def consumer(step: SimpleNamespace, group: str, protocol: str) -> closing[Consumer]:
    return closing(Consumer(settings(step) | {
        "group.id": group, "group.protocol": protocol, "enable.auto.commit": False, "auto.offset.reset": "earliest",
        "isolation.level": "read_committed" if step.read_committed else "read_uncommitted", "check.crcs": True,
        "fetch.wait.max.ms": 300, "fetch.error.backoff.ms": 20, "max.partition.fetch.bytes": step.fetch_bytes,
    }))


def poll(step: SimpleNamespace, client: Consumer, got: list[dict]) -> list[TopicPartition]:
    """Polls until each partition has delivered its last offset, and returns the offsets to commit."""
    awaited, deadline = {int(index): offset for index, offset in step.until.items()}, time.monotonic() + TIMEOUT_SECONDS
    following = {}
    while awaited:
        message = client.poll(max(deadline - time.monotonic(), 0))
        if message is None or message.error():
            raise KafkaException(message.error() if message else KafkaError(KafkaError._TIMED_OUT))
        partition, offset = message.partition(), message.offset()
        fields = {"key": message.key(), "value": message.value(), "header": dict(message.headers() or []).get("trace")}
        got.append({"partition": partition, "offset": offset, "timestamp": message.timestamp()[1],
                    **{name: None if data is None else data.decode() for name, data in fields.items()}})
        following[partition] = TopicPartition(step.topic, partition, offset + 1, leader_epoch=message.leader_epoch())
        if offset >= awaited.get(partition, 0):
            awaited.pop(partition, None)
    return list(following.values())


def run(step: SimpleNamespace, got: list[dict]) -> object:
    name = step.brokers[0] + getattr(step, "producer", "")
    match step.op:
        case "open":
            PRODUCERS[name] = open_producer(step)
        case "begin":
            PRODUCERS[name].begin_transaction()
        case "produce":
            return produce(step, PRODUCERS[name])
        case "end":
            (PRODUCERS[name].commit_transaction if step.commit else PRODUCERS[name].abort_transaction)(TIMEOUT_SECONDS)
        case "close":
            del PRODUCERS[name]
        case "read":
            with consumer(step, "unused", "classic") as client:
                first, *others = (TopicPartition(step.topic, step.partition, it) for it in step.starts)
                client.assign([first])
                poll(step, client, got)
                for start in others:
                    client.seek(start)
                    poll(step, client, got)
            return got
        case "consume":
            with consumer(step, step.group, step.protocol) as client:
                client.subscribe([step.topic])
                checked(client.commit(offsets=poll(step, client, got), asynchronous=False))
            return got
        case _:
            return administer(step)
    return None


def respond(step: SimpleNamespace) -> None:
    got: list[dict] = []
    try:
        response = {"value": run(step, got), "error": 0}
    except Exception as error:
        response = {"value": got or None, "error": code(error)}
    with OUTPUT:
        print(json.dumps(response | {"id": step.id}), flush=True)


if __name__ == "__main__":
    for line in sys.stdin:
        threading.Thread(target=respond, args=[SimpleNamespace(**json.loads(line))], daemon=True).start()
