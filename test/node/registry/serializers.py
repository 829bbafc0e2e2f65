"""Produces in each format with the schema GUID in a header and with use.latest.with.metadata, and prints
what a new client decodes. Usage: serializers.py REGISTRY_URL BOOTSTRAP_ADDRESS"""

import base64
import json
import sys

from confluent_kafka import Producer
from confluent_kafka import schema_registry as sr
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, message_factory

# The Avro deserializer rejects a payload of five bytes or less, even if a header has the schema ID.
order = {"value": "a gift"}
avro = json.dumps({"type": "record", "name": "Order", "fields": [{"name": "value", "type": "string"}]})
json_schema = json.dumps({"title": "Order", "type": "object"})
field = {"name": "value", "number": 1, "type": "TYPE_STRING", "label": "LABEL_OPTIONAL"}
messages = [{"name": "First"}, {"name": "Order", "field": [field]}]
file = descriptor_pb2.FileDescriptorProto(name="order.proto", message_type=messages)
Order = message_factory.GetMessages([file])["Order"]
descriptor = base64.b64encode(file.SerializeToString()).decode()
producer = Producer({"bootstrap.servers": sys.argv[2]})


def connect():
    return sr.SchemaRegistryClient({"url": sys.argv[1]})


def round_trip(topic, conf):
    context = SerializationContext(topic, MessageField.VALUE, [])
    if topic == "avro":
        data = AvroSerializer(connect(), avro, conf=conf)(order, context)
        value = AvroDeserializer(connect())(data, context)["value"]
    elif topic == "json":
        data = JSONSerializer(json_schema, connect(), conf=conf)(order, context)
        value = JSONDeserializer(None, schema_registry_client=connect())(data, context)["value"]
    else:
        data = ProtobufSerializer(Order, connect(), conf)(Order(**order), context)
        value = ProtobufDeserializer(Order, schema_registry_client=connect())(data, context).value
    producer.produce(topic, data, headers=context.headers)
    producer.flush()
    print(topic, value, len(context.headers))


for topic, text in {"avro": avro, "json": json_schema, "protobuf": descriptor}.items():
    round_trip(topic, {"schema.id.serializer": sr.header_schema_id_serializer})
    for major in "12":
        metadata = sr.Metadata(None, sr.MetadataProperties({"major": major}), None)
        connect().register_schema(f"{topic}-value", sr.Schema(text, topic.upper(), metadata=metadata))
    round_trip(topic, {"auto.register.schemas": False, "use.latest.with.metadata": {"major": "1"}})
