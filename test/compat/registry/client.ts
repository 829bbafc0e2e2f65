// The scenario of client.py with Confluent's JavaScript packages. Runs under Node, which the native
// add-on requires. Arguments: the folders of the Kafka client and of the registry client.

import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { promisify } from "node:util";

const kafka = createRequire(`${process.argv[2]}/`)("@confluentinc/kafka-javascript");
const load = createRequire(`${process.argv[3]}/`);
const serdes = load("@confluentinc/schemaregistry");
const { create, createFileRegistry, fromBinary } = load("@bufbuild/protobuf");
const { FileDescriptorSetSchema } = load("@bufbuild/protobuf/wkt");

const settings = JSON.parse(readFileSync(0, "utf8"));
const connect = (i: number) => new serdes.SchemaRegistryClient({ baseURLs: [settings.urls[i]] });

async function serialize(format: string, topic: string, version: number): Promise<Buffer> {
  const registry = connect(version);
  const serializerWith = (options: object) =>
    new serdes[`${format}Serializer`](registry, serdes.SerdeType.VALUE, options);
  const order = { customer: { name: "Ada" }, ...(version === 1 && { note: "gift" }) };
  if (topic === "protobuf") {
    const files = fromBinary(
      FileDescriptorSetSchema,
      Buffer.from(settings.descriptors[version], "base64"),
    );
    const type = createFileRegistry(files).getMessage("shop.Order");
    const serializer = serializerWith({ autoRegisterSchemas: true });
    serializer.registry.add(type);
    return serializer.serialize(topic, create(type, order));
  }
  const { name, customer, orders } = settings[topic];
  const schemaType = topic.toUpperCase();
  await registry.register(name, { schemaType, schema: JSON.stringify(customer) });
  const references = [{ name, subject: name, version: 1 }];
  const useSchemaId = await registry.register(`${topic}-value`, {
    schemaType,
    schema: JSON.stringify(orders[version]),
    references,
  });
  return serializerWith({ useSchemaId, validate: true }).serialize(topic, order);
}

const brokers = { "bootstrap.servers": settings.bootstrap };
const producer = new kafka.KafkaJS.Kafka().producer({ ...brokers, log_level: 0 });
const consumer = new kafka.KafkaConsumer({
  ...brokers,
  "group.id": "js",
  "enable.auto.commit": false,
});
await Promise.all([producer.connect(), promisify(consumer.connect).call(consumer, {})]);
for (const format of ["Avro", "Json", "Protobuf"]) {
  const topic = format.toLowerCase();
  for (const version of [0, 1, 2])
    await serialize(format, topic, version).then(
      (value) => producer.send({ topic, messages: [{ value }] }),
      (error) => console.log(topic, `${error.status ?? error.stack}`),
    );
  consumer.assign([{ topic, partition: 0, offset: 0 }]);
  const deserializer = new serdes[`${format}Deserializer`](connect(2), serdes.SerdeType.VALUE, {});
  for (let left = settings.count; left > 0;) {
    for (const { value } of await promisify(consumer.consume).call(consumer, left)) {
      const { customer, note } = await deserializer.deserialize(topic, value);
      console.log(topic, customer.name, note || "-");
      left -= 1;
    }
  }
}
await Promise.all([producer.disconnect(), promisify(consumer.disconnect).call(consumer)]);
