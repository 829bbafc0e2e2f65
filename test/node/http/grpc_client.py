"""A client that uses only grpcio: python grpc_client.py ADDRESS TOPIC [CA]

Prints each result as a line of JSON.
"""

import json
import sys

import grpc
from pyralog.v1 import pyralog_pb2 as pb
from pyralog.v1 import pyralog_pb2_grpc


def report(name, value):
    print(json.dumps({name: value}), flush=True)


def connect(address, ca):
    # Give each channel its own connection.
    options = [("grpc.use_local_subchannel_pool", 1)]
    if ca is None:
        channel = grpc.insecure_channel(address, options)
    else:
        with open(ca, "rb") as file:
            credentials = grpc.ssl_channel_credentials(file.read())
        channel = grpc.secure_channel(address, credentials, options)
    return pyralog_pb2_grpc.PyralogServiceStub(channel)


def main(address, topic, ca=None):
    client = connect(address, ca)

    metadata = client.GetMetadata(pb.GetMetadataRequest(topics=[topic]), timeout=30)
    report("partitions", [partition.leader for partition in metadata.topics[0].partitions])

    records = [pb.Record(key=b"k", value=b"v%d" % i) for i in range(3)]
    records.append(pb.Record(headers=[pb.Header(key="h", value=b"\xff")]))
    stored = client.Produce(pb.ProduceRequest(topic=topic, partition=0, records=records), timeout=30)
    report("offsets", [each.offset for each in stored.stored])

    # A record produced later must reach the waiting stream.
    stream = client.Consume(pb.ConsumeRequest(topic=topic, partition=0), timeout=60)
    report("position", next(stream).next)
    first = next(stream)
    report("read", [[r.offset, r.value.decode(), r.HasField("value")] for r in first.records])
    report("header", first.records[3].headers[0].value.hex())
    later = client.Produce(
        pb.ProduceRequest(topic=topic, partition=0, records=[pb.Record(value=b"late")]), timeout=30
    )
    second = next(stream)
    report("late", [second.records[0].offset == later.stored[0].offset, second.next])
    stream.cancel()

    # More streams than the node allows at once: canceling must release each one.
    for _ in range(2):
        other = connect(address, ca)
        for _ in range(600):
            stream = other.Consume(pb.ConsumeRequest(topic=topic, partition=0), timeout=60)
            next(stream)
            stream.cancel()

    # Records stay in order across many stream messages.
    many = 20_000
    for start in range(0, many, 2_000):
        batch = [pb.Record(value=b"%d" % i) for i in range(start, start + 2_000)]
        client.Produce(pb.ProduceRequest(topic=topic, partition=1, records=batch), timeout=30)
    seen = []
    for response in client.Consume(pb.ConsumeRequest(topic=topic, partition=1, limit=many), timeout=60):
        seen.extend(int(record.value) for record in response.records)
    report("in order", seen == list(range(many)))

    once = [("idempotency-key", "one")]
    request = pb.ProduceRequest(topic=topic, partition=0, records=[pb.Record(value=b"once")])
    offsets = [client.Produce(request, metadata=once, timeout=30).stored[0].offset for _ in range(2)]
    report("once", offsets[0] == offsets[1])

    for name, wrong in {
        "unknown topic": pb.ProduceRequest(topic="nowhere", records=[pb.Record()]),
        "unknown partition": pb.ProduceRequest(topic=topic, partition=99, records=[pb.Record()]),
        "nothing": pb.ProduceRequest(topic=topic),
        "too many": pb.ProduceRequest(topic=topic, records=[pb.Record()] * 10_001),
        "too large": pb.ProduceRequest(topic=topic, records=[pb.Record(value=bytes(5_000_000))]),
        "large record": pb.ProduceRequest(topic=topic, records=[pb.Record(value=bytes(2_000_000))]),
    }.items():
        try:
            client.Produce(wrong, timeout=30)
            report(name, "accepted")
        except grpc.RpcError as error:
            report(name, [error.code().name, error.details()])


main(*sys.argv[1:])
