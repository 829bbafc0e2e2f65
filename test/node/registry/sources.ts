// Builds schemas for the registry's tests.

import type { SchemaType, Source } from "../../../src/registry/contract.ts";
import { tasks } from "../../../src/registry/formats/tasks.ts";

export function source(
  schemaType: SchemaType,
  schema: unknown,
  dependencies: Record<string, unknown> = {},
): Source {
  const textOf = (value: unknown) => (typeof value === "string" ? value : JSON.stringify(value));
  return {
    schemaType,
    text: textOf(schema),
    dependencies: Object.entries(dependencies).map(([name, each]) => ({
      name,
      text: textOf(each),
    })),
  };
}

/** An Avro record from field types by name. */
export function record(
  name: string,
  fields: Record<string, unknown>,
  defaults: Record<string, unknown> = {},
) {
  return {
    type: "record",
    name,
    fields: Object.entries(fields).map(([field, type]) => ({
      name: field,
      type,
      default: defaults[field],
    })),
  };
}

const row = {
  ...record(
    "Value",
    {
      id: { type: "long", "connect.default": 0 },
      price: {
        type: "bytes",
        scale: 2,
        precision: 38,
        logicalType: "decimal",
        "connect.parameters": { scale: "2" },
      },
      created: [
        "null",
        { type: "long", "connect.version": 1, "connect.name": "io.debezium.time.MicroTimestamp" },
      ],
    },
    { id: 0, created: null },
  ),
  "connect.name": "db.inventory.products.Value",
};
const origin = {
  ...record(
    "Source",
    {
      connector: "string",
      snapshot: [{ type: "string", "connect.name": "io.debezium.data.Enum" }, "null"],
      lsn: ["null", "long"],
    },
    { snapshot: "false", lsn: null },
  ),
  namespace: "io.debezium.connector.postgresql",
};
const transaction = {
  ...record("block", { id: "string", total_order: "long" }),
  namespace: "event",
};

export const debeziumEnvelope = {
  ...record(
    "Envelope",
    {
      before: ["null", row],
      after: ["null", "Value"],
      source: origin,
      op: "string",
      transaction: ["null", transaction],
    },
    { before: null, after: null, transaction: null },
  ),
  namespace: "db.inventory.products",
  "connect.version": 2,
};
export const debeziumEvent =
  '{"before":null,"after":{"db.inventory.products.Value":{"id":9223372036854775807,"price":12345678901234567890.10,"created":{"long":-9007199254740993}}},' +
  '"source":{"connector":"postgresql","snapshot":{"string":"false"},"lsn":null},"op":"c","transaction":{"event.block":{"id":"7","total_order":1}}}';

/** Throws why the value does not match. */
export function encode(schema: Source, json: string, message: string | null = null): Uint8Array {
  const { bytes, failure } = tasks.encode(schema, [json], message);
  if (failure !== null) throw new Error(failure);
  return bytes;
}
