// The types, limits and errors that the registry shares with its routes and its worker. This is the
// only part of the module that a node loads before the registry is used.

import { abbreviate } from "../text/abbreviate.ts";

export const schemaTypes = ["AVRO", "JSON", "PROTOBUF"] as const;
export type SchemaType = (typeof schemaTypes)[number];

export const levels = [
  "NONE",
  "BACKWARD",
  "BACKWARD_TRANSITIVE",
  "FORWARD",
  "FORWARD_TRANSITIVE",
  "FULL",
  "FULL_TRANSITIVE",
] as const;
export type Level = (typeof levels)[number];

export const modes = ["READWRITE", "READONLY", "READONLY_OVERRIDE", "IMPORT"] as const;
export type Mode = (typeof modes)[number];

export const registryLimits = {
  /** A schema's record, so that it fits in a batch of the default max.message.bytes. */
  schemaBytesMax: 1_000_000,
  /** A schema together with everything that it references. */
  closureBytesMax: 8_000_000,
  closureCountMax: 500,
  /** JSON nesting of a schema or a record. */
  depthMax: 128,
  /** Fields or properties in one schema. */
  fieldsMax: 10_000,
  /** The full name of a type, which each use of the type repeats. */
  nameCharsMax: 1024,
  /** The names in a JSON Schema's validator, counted per use, or a printed Protobuf schema. */
  repeatedCharsMax: 32_000_000,
  /** Values in one Avro or JSON record. An array of nulls needs no bytes per element. */
  valuesMax: 1_000_000,
  /** JSON decoded for one request. */
  decodedBytesMax: 64 * 1024 * 1024,
  /** IDs and versions are signed 32-bit integers. */
  idMax: 2_147_483_647,
} as const;

export interface Reference {
  /** The Avro type name, Protobuf import path or JSON Schema `$ref` that this reference resolves. */
  readonly name: string;
  readonly subject: string;
  readonly version: number;
}

/** Everything that a schema ID identifies. */
export interface Schema {
  readonly schemaType: SchemaType;
  readonly schema: string;
  readonly references: readonly Reference[];
  /** Data contracts. They are stored for clients, and rules are not run. */
  readonly metadata?: object | undefined;
  readonly ruleSet?: object | undefined;
}

export interface SchemaVersion extends Schema {
  readonly subject: string;
  readonly version: number;
  readonly id: number;
  /** The GUID in the registry that this schema was imported from. Use `guidOf`. */
  readonly guid?: string | undefined;
  /** Soft-deleted. */
  readonly deleted: boolean;
}

export const guidPattern = "^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$";

export interface SubjectConfig {
  readonly compatibilityLevel?: Level;
  readonly normalize?: boolean;
}

/** A schema with the texts of its transitive references, each after those that it depends on. */
export interface Source {
  readonly schemaType: SchemaType;
  readonly text: string;
  readonly dependencies: readonly { readonly name: string; readonly text: string }[];
}

/** One reason why a reader schema cannot read a writer schema's data. */
export interface Incompatibility {
  /** Confluent's name for the rule, such as READER_FIELD_MISSING_DEFAULT_VALUE. */
  readonly rule: string;
  readonly path: string;
  readonly detail: string;
}

/** Confluent's error codes. The first three digits are the HTTP status. */
export const RegistryCode = {
  subjectNotFound: 40401,
  versionNotFound: 40402,
  schemaNotFound: 40403,
  subjectSoftDeleted: 40404,
  subjectNotSoftDeleted: 40405,
  versionSoftDeleted: 40406,
  versionNotSoftDeleted: 40407,
  noSubjectConfig: 40408,
  noSubjectMode: 40409,
  incompatible: 409,
  invalidSchema: 42201,
  invalidVersion: 42202,
  invalidLevel: 42203,
  invalidMode: 42204,
  notPermitted: 42205,
  referenceExists: 42206,
  idMismatch: 42207,
  invalidSubject: 42208,
  schemaTooLarge: 42209,
  storeFailed: 50001,
  timedOut: 50002,
  busy: 503,
} as const;

export class RegistryError extends Error {
  readonly errorCode: number;

  constructor(errorCode: number, message: string) {
    super(abbreviate(message));
    this.errorCode = errorCode;
  }

  get status(): number {
    return this.errorCode < 1000 ? this.errorCode : Math.floor(this.errorCode / 100);
  }
}

/** Confluent omits the default type and an empty list of references, in records and in responses. */
export function schemaFields({ schemaType, references, metadata, ruleSet, schema }: SchemaVersion) {
  return {
    ...(schemaType !== "AVRO" && { schemaType }),
    ...(references.length > 0 && { references: [...references] }),
    metadata,
    ruleSet,
    schema,
  };
}

/** Selects the highest version, in a request or in a reference. */
export const latestVersion = -1;

/** Everything but the text that distinguishes one schema from another. Changing it changes GUIDs. */
export function attributesOf({ schemaType, references, metadata, ruleSet }: Schema): string {
  return JSON.stringify([schemaType, sortedTextsOf(references), metadata, ruleSet]);
}

function sortedTextsOf(references: Schema["references"]): string[] {
  return references
    .map(({ name, subject, version }) => JSON.stringify([name, subject, version]))
    .sort();
}

export function hasSameAttributes(a: Schema, b: Schema): boolean {
  return attributesOf(a) === attributesOf(b);
}

const derivedGuids = new WeakMap<Schema, string>();

/** The first 128 bits of a SHA-256 hash, so every node and every cluster computes the same one (ADR 48). */
export function deriveGuid(schema: Schema): string {
  const guid =
    derivedGuids.get(schema) ??
    Bun.SHA256.hash(attributesOf(schema) + schema.schema, "hex").replace(
      /^(.{8})(.{4})(.{4})(.{4})(.{12}).*/,
      "$1-$2-$3-$4-$5",
    );
  derivedGuids.set(schema, guid);
  return guid;
}

/** The GUID that clients receive. */
export function guidOf(version: SchemaVersion): string {
  return version.guid ?? deriveGuid(version);
}
