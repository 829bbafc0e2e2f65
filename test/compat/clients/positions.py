"""Reads partition 0 of some topics with librdkafka; see unused_offsets.test.ts."""

import sys

from confluent_kafka import Consumer, ShareConsumer, TopicPartition

address, *topics = sys.argv[1:]
config = {"bootstrap.servers": address, "log_level": 0}
consumer = Consumer({**config, "group.id": "librdkafka", "auto.offset.reset": "earliest", "auto.commit.interval.ms": 200})
worker = ShareConsumer({**config, "group.id": "librdkafka-share"})
consumer.subscribe(topics)
worker.subscribe(topics)
while True:
    for name, records in (("librdkafka", consumer.consume(100, 0.2)), ("librdkafka-share", worker.poll(0.2))):
        for record in records:
            print("record", name, record.topic(), record.error() or record.offset())
    for each in consumer.position([TopicPartition(topic, 0) for topic in topics]):
        print("position librdkafka", each.topic, each.offset, flush=True)
