"""Stages one consumer group per cause of lag, and several healthy ones, with librdkafka.

Usage: lag_scenarios.py BOOTSTRAP. Each group reads the topic of its own name, which must exist.
"""

import os
import sys
import threading
import time
import traceback

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

common = {"bootstrap.servers": sys.argv[1]}


def start(target, *args, **options):
    def run():
        try:
            target(*args, **options)
        except Exception:
            traceback.print_exc()
            os._exit(1)

    threading.Thread(target=run).start()


def write(topic, rate, partition_of=lambda i: i % 3, size=10, age=0):
    producer = Producer({**common, "linger.ms": 100})
    began, sent = time.monotonic(), 0
    while True:
        while sent < rate * (time.monotonic() - began):
            timestamp = int(1000 * (time.time() - age))
            producer.produce(topic, b"x" * size, partition=partition_of(sent), timestamp=timestamp)
            sent += 1
        producer.poll(0)
        time.sleep(0.25)


def fill(topic, count):
    producer = Producer(common)
    for i in range(count):
        producer.produce(topic, b"x", partition=i % 3)
    producer.flush()


def create_consumer(group, config=None):
    names = {"group.id": group, "client.id": f"{group}-1"}
    return Consumer({**common, **names, "auto.offset.reset": "earliest", **(config or {})})


def commit_start(group, topic):
    consumer = create_consumer(group)
    while True:
        try:
            offsets = [TopicPartition(topic, partition, 0) for partition in range(3)]
            consumer.commit(offsets=offsets, asynchronous=False)
            return consumer.close()
        except KafkaException:
            time.sleep(0.5)


def read(group, rate=None, config=None, is_standalone=False):
    consumer = create_consumer(group, config)
    if is_standalone:
        consumer.assign([TopicPartition(group, partition) for partition in range(3)])
    else:
        consumer.subscribe([group])
    while True:
        consumer.consume(rate // 4 if rate else 1000, 0.25)
        if rate:
            time.sleep(0.25)


def read_and_commit_records(group):
    """Commits the offset after each record, so it never passes a trailing marker."""
    consumer = create_consumer(group, {"enable.auto.commit": False})
    consumer.subscribe([group])
    while True:
        message = consumer.poll(1)
        if message is not None and message.error() is None:
            consumer.commit(message)


def transact(topic, outcomes):
    config = {"transactional.id": f"{topic}-writer", "transaction.timeout.ms": 900_000}
    producer = Producer({**common, **config})
    producer.init_transactions()
    for outcome in outcomes:
        producer.begin_transaction()
        producer.produce(topic, b"x", partition=0)
        producer.flush()
        if outcome == "commit":
            producer.commit_transaction()
        if outcome == "abort":
            producer.abort_transaction()
    threading.Event().wait()


def restart_forever(group):
    while True:
        consumer = create_consumer(group)
        consumer.subscribe([group])
        deadline = time.monotonic() + 6
        while time.monotonic() < deadline:
            consumer.consume(1, 0.25)
            time.sleep(0.25)
        consumer.close()


commit_start("old", "abandoned")
for group in ["empty", "offline", "stalled"]:
    commit_start(group, group)
for topic, count in [("abandoned", 30), ("offline", 30), ("backlog", 100_000)]:
    fill(topic, count)

start(write, "busy", 600)
start(read, "busy")
start(write, "kip-848", 200)
start(read, "kip-848", config={"group.protocol": "consumer"})
start(write, "replay", 200, age=6.5 * 86_400)
start(read, "replay")
start(write, "standalone", 50)
start(read, "standalone", is_standalone=True)
start(transact, "markers", ["commit", "abort"])
start(read_and_commit_records, "markers")
start(read, "backlog", rate=100)

start(transact, "blocked", ["commit", "open"])
start(read, "blocked")
start(write, "empty", 20)
start(write, "stalled", 20)
start(read, "stalled", config={"enable.auto.commit": False})
start(write, "churning", 100)
start(read, "churning", rate=20)
start(restart_forever, "churning")
start(write, "hot", 200, partition_of=lambda i: 0 if i % 50 > 1 else 1 + i % 50)
# With one member, the other partitions would wait behind the hot one.
for _ in range(3):
    start(read, "hot", rate=20)
start(write, "slow", 200)
start(read, "slow", rate=20)
start(write, "throttled", 50, size=1000)
start(read, "throttled", config={"max.partition.fetch.bytes": 10_000})
start(write, "old", 20)
start(read, "old")
start(read, "offline")
print("staged", flush=True)
