"""state.py [-TOPIC...] [GROUP...]: what the broker at $BROKER tells of its topics but these, and of these groups, a line each:
ids and settings of topics, replicas, offsets and committed records of their partitions, what groups have committed. Two brokers that serve the same directory, one after
the other, say the same.
"""

import hashlib
import os
import sys
import time

from confluent_kafka import OFFSET_BEGINNING, Consumer, ConsumerGroupTopicPartitions, KafkaError, KafkaException, TopicCollection, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource, ConfigSource, OffsetSpec

ADMIN = AdminClient({"bootstrap.servers": os.environ["BROKER"]})
TIMES = {"earliest": OffsetSpec.earliest(), "latest": OffsetSpec.latest(), "newest": OffsetSpec.max_timestamp()}

SOON = {
    KafkaError.LEADER_NOT_AVAILABLE, KafkaError.NOT_LEADER_FOR_PARTITION, KafkaError.FENCED_LEADER_EPOCH, KafkaError.UNKNOWN_LEADER_EPOCH,
    KafkaError.COORDINATOR_LOAD_IN_PROGRESS, KafkaError.COORDINATOR_NOT_AVAILABLE, KafkaError.NOT_COORDINATOR,
}


def answers(ask, what):
    """What a request of the admin client brought for each thing, asked again while a broker that was just started has not
    heard of its own leaders and groups."""
    for tries in range(100, -1, -1):
        try:
            return {key: future.result(30) for key, future in ask(what).items()}
        except KafkaException as error:
            if tries == 0 or error.args[0].code() not in SOON:
                raise
        time.sleep(0.1)


def topics(left_out):
    names = sorted(name for name in ADMIN.list_topics(timeout=30).topics if name not in left_out)
    described = answers(ADMIN.describe_topics, TopicCollection(names))
    settings = answers(ADMIN.describe_configs, [ConfigResource(ConfigResource.Type.TOPIC, name) for name in names])
    places = [TopicPartition(name, p.id) for name in names for p in described[name].partitions]
    offsets = {at: answers(ADMIN.list_offsets, {place: spec for place in places}) for at, spec in TIMES.items()}
    # A broker that was just started may have described partitions without leaders. By now it leads them all.
    described = answers(ADMIN.describe_topics, TopicCollection(names))
    read = records(places)
    for name in names:
        topic = described[name]
        print(f"topic {name}: id {topic.topic_id}, {len(topic.partitions)} partitions")
        for resource, entries in settings.items():
            if resource.name == name:
                for entry in sorted(entries.values(), key=lambda entry: entry.name):
                    # Kafka 4.2 shows settings that it does not know, without their values.
                    if entry.source == ConfigSource.DYNAMIC_TOPIC_CONFIG.value and entry.value is not None:
                        print(f"topic {name}: {entry.name}={entry.value}")
        for partition in topic.partitions:
            at = {when: found[TopicPartition(name, partition.id)] for when, found in offsets.items()}
            if name == "old-formats":
                # Kafka does not know the newest record of a segment with messages of formats 0 and 1.
                del at["newest"]
            told = ", ".join(f"{when} {found.offset}" for when, found in at.items())
            replicas, isr = ([node.id for node in nodes] for nodes in (partition.replicas, partition.isr))
            print(f"partition {name}/{partition.id}: leader {partition.leader.id}, replicas {replicas}, isr {isr}, {told}")
            count, digest, first = read[name, partition.id]
            print(f"records {name}/{partition.id}: {count}, {digest.hexdigest()[:16]}, the first: {first[:200]}")


def records(places):
    """Of each partition the number of its records, a digest of all that a client sees of them, and the first."""
    found = {(place.topic, place.partition): [0, hashlib.sha256(), ""] for place in places}
    consumer = Consumer(
        {
            "bootstrap.servers": os.environ["BROKER"], "group.id": "none is joined", "enable.auto.commit": False, "check.crcs": True,
            "auto.offset.reset": "error", "enable.partition.eof": True,
        }
    )
    consumer.assign([TopicPartition(place.topic, place.partition, OFFSET_BEGINNING) for place in places])
    open_ends, until = len(places), time.monotonic() + 120
    while open_ends:
        if time.monotonic() > until:
            raise TimeoutError(f"{open_ends} of {len(places)} partitions cannot be read to their end")
        for message in consumer.consume(10000, 0.2):
            if message.error() is None:
                record = found[message.topic(), message.partition()]
                told = repr((message.offset(), message.timestamp(), message.key(), message.headers(), message.value()))
                record[0] += 1
                record[1].update(told.encode())
                record[2] = record[2] or told
            elif message.error().code() == KafkaError._PARTITION_EOF:
                open_ends -= 1
            else:
                raise KafkaException(message.error())
    consumer.close()
    return found


def groups(names):
    for group in names:
        asked = [ConsumerGroupTopicPartitions(group)]
        for place in sorted(answers(ADMIN.list_consumer_group_offsets, asked)[group].topic_partitions):
            print(f"group {group}: {place.topic}/{place.partition} at {place.offset}")


topics({name[1:] for name in sys.argv[1:] if name[0] == "-"})
groups([name for name in sys.argv[1:] if name[0] != "-"])
