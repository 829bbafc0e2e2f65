"""A librdkafka consumer for consumers.ts, which describes the arguments and the output."""
import sys
from confluent_kafka import Consumer

bootstrap, group, protocol, *topics = sys.argv[1:]
consumer = Consumer({
    "bootstrap.servers": bootstrap,
    "group.id": group,
    "group.protocol": protocol,
    "auto.offset.reset": "earliest",
})
consumer.subscribe(topics, on_revoke=lambda _, partitions: print("revoked", partitions))
while True:
    for record in consumer.consume(500, 0.2):
        if record.error():
            print(record.error(), flush=True)
        else:
            print(f"record {record.topic()}/{record.partition()} {record.offset()}", flush=True)
