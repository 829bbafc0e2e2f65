"""Produces with three versions of a schema in each format, each through another node, and consumes.

The third version is incompatible. Reads its settings as JSON from standard input.
"""

import base64
import json
import sys

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.error import SchemaRegistryError
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, json_format, message_factory

settings = json.load(sys.stdin)
kafka = {"bootstrap.servers": settings["bootstrap"]}


def order_class(version):
    encoded = base64.b64decode(settings["descriptors"][version])
    files = descriptor_pb2.FileDescriptorSet.FromString(encoded).file
    return message_factory.GetMessages(files)["shop.Order"]


def serialize(topic, version, context):
    registry = SchemaRegistryClient({"url": settings["urls"][version]})
    order = {"customer": {"name": "Ada"}, **({"note": "gift"} if version == 1 else {})}
    if topic == "protobuf":
        message = order_class(version)
        return ProtobufSerializer(message, registry)(message(**order), context)
    spec, kind = settings[topic], topic.upper()
    registry.register_schema(spec["name"], Schema(json.dumps(spec["customer"]), kind))
    references = [SchemaReference(spec["name"], spec["name"], 1)]
    schema = Schema(json.dumps(spec["orders"][version]), kind, references)
    if topic == "avro":
        return AvroSerializer(registry, schema)(order, context)
    return JSONSerializer(schema, registry)(order, context)


def deserialize(topic, value, context):
    registry = SchemaRegistryClient({"url": settings["urls"][2]})
    if topic == "avro":
        return AvroDeserializer(registry)(value, context)
    if topic == "json":
        return JSONDeserializer(None, schema_registry_client=registry)(value, context)
    deserializer = ProtobufDeserializer(order_class(1), schema_registry_client=registry)
    return json_format.MessageToDict(deserializer(value, context))


producer = Producer(kafka)
consumer = Consumer({**kafka, "group.id": "python", "enable.auto.commit": False})
for topic in ["avro", "json", "protobuf"]:
    context = SerializationContext(topic, MessageField.VALUE)
    for version in range(3):
        try:
            producer.produce(topic, serialize(topic, version, context))
            producer.flush()
        except SchemaRegistryError as error:
            print(topic, error.http_status_code)
    consumer.assign([TopicPartition(topic, 0, 0)])
    for record in consumer.consume(settings["count"], 60):
        order = deserialize(topic, record.value(), context)
        print(topic, order["customer"]["name"], order.get("note") or "-")
consumer.close()
