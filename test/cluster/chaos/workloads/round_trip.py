"""A librdkafka client for client_versions.ts, which describes the arguments and the output."""
import sys
import time
from confluent_kafka import Consumer, Producer, libversion

bootstrap, topic, partition_count = sys.argv[1:]


def now():
    return int(time.time() * 1000)


def report(verb, error, record):
    line = error or f"{verb} {record.partition()} {record.value().decode()} {now()}"
    print(line, flush=True)


print("librdkafka", libversion()[0])
producer = Producer({"bootstrap.servers": bootstrap, "acks": "all"})
consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": topic, "auto.offset.reset": "earliest"})
consumer.subscribe([topic])
while True:
    for partition in range(int(partition_count)):
        producer.produce(topic, str(now()), partition=partition, on_delivery=lambda *result: report("wrote", *result))
    time.sleep(0.25)
    producer.poll(0)
    while (record := consumer.poll(0)) is not None:
        report("read", record.error(), record)
