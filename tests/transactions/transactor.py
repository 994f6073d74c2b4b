"""transactor.py librdkafka|aiokafka HOST:PORT,...: runs the commands of driver.py with a Python client library."""

import asyncio
import sys

LIBRARY, BOOTSTRAP = sys.argv[1:]
producers, groups = {}, {}


async def run_librdkafka(words: list[str]) -> list[str]:
    from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

    config = {"bootstrap.servers": BOOTSTRAP, "reconnect.backoff.max.ms": 200, "retry.backoff.max.ms": 200}
    producer, values = producers.get(words[1]), []
    match words:
        case ["init", name, transactional_id, timeout]:
            config |= {"transactional.id": transactional_id, "transaction.timeout.ms": timeout}
            # After a rebootstrap, librdkafka 2.16 hangs when it sends offsets, with Apache Kafka too.
            config |= {"metadata.recovery.strategy": "none"}
            producers[name] = Producer(config)
            producers[name].init_transactions(60)
            # Without this, the first record of a topic waits for the periodic metadata refresh.
            producers[name].list_topics(timeout=60)
        case ["begin", _]:
            producer.begin_transaction()
        case ["send", _, topic, partition, value]:
            errors = []
            producer.produce(topic, value, partition=int(partition), on_delivery=lambda error, _: errors.append(error))
            producer.flush()
            if errors[0]:
                raise KafkaException(errors[0])
        case ["offsets", _, group, topic, offset]:
            if group not in groups:
                groups[group] = Consumer({"group.id": group, "log_level": 0})
            metadata = groups[group].consumer_group_metadata()
            offsets = [TopicPartition(topic, 0, int(offset))]
            # It can also hang beyond its timeout when a broker of a cluster is killed.
            await asyncio.wait_for(asyncio.to_thread(producer.send_offsets_to_transaction, offsets, metadata, 15), 20)
        case ["commit", _]:
            producer.commit_transaction(60)
        case ["abort", _]:
            producer.abort_transaction(60)
        case ["read", topic, partition]:
            consumer = Consumer(config | {"group.id": "reader", "enable.auto.commit": False})
            consumer.assign([TopicPartition(topic, int(partition), 0)])
            while (value := consumer.poll().value().decode()) != "end":
                values.append(value)
            consumer.close()
    return values


async def run_aiokafka(words: list[str]) -> list[str]:
    from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition

    producer, values = producers.get(words[1]), []
    match words:
        case ["init", name, transactional_id, timeout]:
            producers[name] = AIOKafkaProducer(
                bootstrap_servers=BOOTSTRAP, transactional_id=transactional_id, transaction_timeout_ms=int(timeout))
            await producers[name].start()
        case ["begin", _]:
            await producer.begin_transaction()
        case ["send", _, topic, partition, value]:
            await producer.send_and_wait(topic, value.encode(), partition=int(partition))
        case ["offsets", _, group, topic, offset]:
            await producer.send_offsets_to_transaction({TopicPartition(topic, 0): int(offset)}, group)
        case ["commit", _]:
            await producer.commit_transaction()
        case ["abort", _]:
            await producer.abort_transaction()
        case ["read", topic, partition]:
            config = {"isolation_level": "read_committed", "auto_offset_reset": "earliest"}
            async with AIOKafkaConsumer(bootstrap_servers=BOOTSTRAP, **config) as consumer:
                consumer.assign([TopicPartition(topic, int(partition))])
                while (value := (await consumer.getone()).value.decode()) != "end":
                    values.append(value)
    return values


async def main() -> None:
    run = {"librdkafka": run_librdkafka, "aiokafka": run_aiokafka}[LIBRARY]
    while line := await asyncio.to_thread(sys.stdin.readline):
        try:
            print("ok", *await run(line.split()), flush=True)
        except Exception as error:
            print("error", repr(error), flush=True)


asyncio.run(main())
