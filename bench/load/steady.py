"""Runs an idempotent producer at a steady rate and reports the longest gap between acknowledgments.

Arguments: bootstrap servers, topic, partition, records per second. Prints "running" once a second's
worth of records is acknowledged. SIGUSR1 marks the fault. The first acknowledgment at least two
seconds later ends the run with one line of JSON.
"""

import json
import signal
import sys
import time

from confluent_kafka import Producer

bootstrap, topic, partition, rate = sys.argv[1], sys.argv[2], int(sys.argv[3]), int(sys.argv[4])
settings = {"acks": "all", "enable.idempotence": True, "linger.ms": 0}
producer = Producer({"bootstrap.servers": bootstrap, **settings})
payload = bytes(100)
observe_s = 2

acked = failed = 0
acked_at = fault_at = float("inf")
longest = 0.0


def on_fault(*_):
    global fault_at, longest
    fault_at = time.monotonic()
    longest = 0.0


def delivered(error, _):
    global acked, acked_at, failed, longest
    if error is not None:
        failed += 1
        return
    now = time.monotonic()
    longest = max(longest, now - acked_at)
    acked_at = now
    acked += 1
    if acked == rate:
        print("running", flush=True)


signal.signal(signal.SIGUSR1, on_fault)
next_at = time.monotonic()
while acked_at == float("inf") or acked_at < fault_at + observe_s:
    while next_at <= time.monotonic():
        producer.produce(topic, payload, partition=partition, on_delivery=delivered)
        next_at += 1 / rate
    producer.poll(max(0.0, next_at - time.monotonic()))
print(json.dumps({"gap_ms": longest * 1000, "failed": failed}), flush=True)
