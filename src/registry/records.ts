// The records of `_schemas`: JSON keys and values in the format of Confluent Schema Registry.
// Compaction compares key bytes, so the order of a key's fields is part of the format.

import { type Static, Type } from "@sinclair/typebox";
import { TypeCompiler } from "@sinclair/typebox/compiler";
import { isJson } from "../text/json_scanner.ts";
import {
  levels,
  type Mode,
  modes,
  schemaFields,
  type SchemaVersion,
  schemaTypes,
  type SubjectConfig,
} from "./contract.ts";

export interface LogRecord {
  readonly key: string;
  readonly value: string | null;
  /** Unix ms. Default: the time of the append. */
  readonly timestamp?: number;
}

/** Changes when the log may have lost its tail: in a restore or a disaster recovery. */
export interface Lineage {
  readonly clusterId: string;
  readonly restoreCount: number;
}

/** The highest ID ever used. It outlives the permanent deletion of that ID's schema. */
export interface IdMark extends Lineage {
  readonly idMax: number;
}

/** A null value is a tombstone. A null subject is the global setting. */
export type Change =
  | {
      readonly kind: "schema";
      readonly subject: string;
      readonly version: number;
      readonly value: SchemaVersion | null;
    }
  | {
      readonly kind: "config";
      readonly subject: string | null;
      readonly value: SubjectConfig | null;
    }
  | { readonly kind: "mode"; readonly subject: string | null; readonly value: Mode | null }
  /** Soft-deletes all versions up to `version`. Null is the tombstone, which changes no version. */
  | { readonly kind: "delete-subject"; readonly subject: string; readonly version: number | null }
  | { readonly kind: "id-mark"; readonly value: IdMark }
  | { readonly kind: "noop" };

/** The ID mark is a NOOP record, which other registries skip. */
const idMarkSubject = "__pyralog_ids";

function toRecord(keytype: string, key: object, value: object | null): LogRecord {
  const magic = keytype === "SCHEMA" ? 1 : 0;
  return { key: JSON.stringify({ keytype, ...key, magic }), value: value && JSON.stringify(value) };
}

export function encodeChange(change: Change): LogRecord {
  if (change.kind === "noop") return toRecord("NOOP", {}, null);
  if (change.kind === "id-mark") return toRecord("NOOP", { subject: idMarkSubject }, change.value);
  const { subject } = change;
  switch (change.kind) {
    case "schema": {
      const { version, value } = change;
      return toRecord(
        "SCHEMA",
        { subject, version },
        value && {
          subject,
          version,
          id: value.id,
          guid: value.guid,
          ...schemaFields(value),
          deleted: value.deleted,
        },
      );
    }
    case "config":
      return toRecord("CONFIG", { subject }, change.value);
    case "mode":
      return toRecord("MODE", { subject }, change.value && { mode: change.value });
    case "delete-subject": {
      const { version } = change;
      return toRecord(
        "DELETE_SUBJECT",
        { subject },
        version === null ? null : { subject, version },
      );
    }
  }
}

const oneOf = <T extends string>(values: readonly T[]) =>
  Type.Union(values.map((value) => Type.Literal(value)));
const text = Type.String();
const integer = Type.Integer({ minimum: 0 });
const keySchema = Type.Object({
  keytype: text,
  subject: Type.Optional(text),
  version: Type.Optional(integer),
});
const shapes = {
  key: TypeCompiler.Compile(keySchema),
  schema: TypeCompiler.Compile(
    Type.Object({
      id: integer,
      guid: Type.Optional(text),
      schema: text,
      schemaType: Type.Optional(oneOf(schemaTypes)),
      references: Type.Optional(
        Type.Array(Type.Object({ name: text, subject: text, version: Type.Integer() })),
      ),
      deleted: Type.Optional(Type.Boolean()),
    }),
  ),
  config: TypeCompiler.Compile(
    Type.Object({
      compatibilityLevel: Type.Optional(oneOf(levels)),
      normalize: Type.Optional(Type.Boolean()),
    }),
  ),
  mode: TypeCompiler.Compile(Type.Object({ mode: oneOf(modes) })),
  deletion: TypeCompiler.Compile(Type.Object({ version: integer })),
  idMark: TypeCompiler.Compile(
    Type.Object({ idMax: integer, clusterId: text, restoreCount: integer }),
  ),
};

/** Drops null fields. Returns undefined if the text is malformed, nested too deeply or no object. */
function parseObject(json: string): object | undefined {
  const value: unknown = isJson(Buffer.from(json)) ? JSON.parse(json) : undefined;
  if (typeof value !== "object" || value === null || Array.isArray(value)) return undefined;
  return Object.fromEntries(Object.entries(value).filter(([, field]) => field !== null));
}

/** Returns null for a record that is malformed or that needs an unsupported feature. */
export function decodeChange(record: LogRecord): Change | null {
  const key = parseObject(record.key);
  // Each context has its own IDs, which would collide with ours.
  if (!shapes.key.Check(key) || key.subject?.startsWith(":.")) return null;
  return decodeValue(key, record.value === null ? null : parseObject(record.value));
}

function decodeValue(
  { keytype, subject, version }: Static<typeof keySchema>,
  value: unknown,
): Change | null {
  if (keytype === "SCHEMA" && subject !== undefined && version !== undefined) {
    if (value === null) return { kind: "schema", subject, version, value };
    if (!shapes.schema.Check(value)) return null;
    return {
      kind: "schema",
      subject,
      version,
      value: { schemaType: "AVRO", references: [], deleted: false, ...value, subject, version },
    };
  }
  if (keytype === "CONFIG" && (value === null || shapes.config.Check(value)))
    return { kind: "config", subject: subject ?? null, value };
  if (keytype === "MODE" && (value === null || shapes.mode.Check(value)))
    return { kind: "mode", subject: subject ?? null, value: value?.mode ?? null };
  if (keytype === "DELETE_SUBJECT" && subject !== undefined && shapes.deletion.Check(value))
    return { kind: "delete-subject", subject, version: value.version };
  if (subject === idMarkSubject && shapes.idMark.Check(value)) return { kind: "id-mark", value };
  return value === null ? { kind: "noop" } : null;
}
