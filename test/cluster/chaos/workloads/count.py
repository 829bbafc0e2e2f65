"""librdkafka producers for producers.ts, which describes the arguments and the output."""
import os, sys, threading, time
from confluent_kafka import Producer

bootstrap, stop_path, pauses, partitions, *topics = sys.argv[1:]


def fail(error):
    print(f"failed: {error}", flush=True)
    os._exit(1)


def write(pause_ms):
    # A new epoch is logged only with this debug context.
    producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True, "debug": "eos"})
    key, count = f"librdkafka-{pause_ms}", 0
    while not os.path.exists(stop_path):
        for topic in topics:
            for partition in range(int(partitions)):
                producer.produce(topic, str(count), key, partition, lambda error, _: error and fail(error))
        count += 1
        producer.poll(0)
        time.sleep(int(pause_ms) / 1000)
    producer.flush()
    os.write(1, f"delivered {key} {count}\n".encode())


threading.excepthook = lambda hook: fail(hook.exc_value)
for pause in pauses.split(","):
    threading.Thread(target=write, args=[pause]).start()
