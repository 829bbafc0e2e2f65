"""An exactly-once Quix Streams application, on librdkafka, that emits a running sum per key from a
state store with a changelog. Its argument is librdkafka's connection config in JSON."""

import json
import sys

from quixstreams import Application
from quixstreams.kafka.configuration import ConnectionConfig


def add(value, state):
    state.set("sum", state.get("sum", 0) + value)
    return state.get("sum")


app = Application(
    broker_address=ConnectionConfig.from_librdkafka_dict(json.loads(sys.argv[1])),
    consumer_group="quix",
    auto_offset_reset="earliest",
    processing_guarantee="exactly-once",
    commit_interval=0.5,
    state_dir="quix-state",
)
app.dataframe(app.topic("numbers")).apply(add, stateful=True).to_topic(app.topic("sums"))
app.run()
