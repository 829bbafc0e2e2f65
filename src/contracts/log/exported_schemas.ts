// How an export identifies the schemas of its records, and how an import checks them (ADR 387). A record has
// only an ID, which means something else in another registry. A GUID is derived from the schema itself.

import { type RecordPart, schemaIdsOf } from "./schema_frame.ts";

type Contents = Parameters<typeof schemaIdsOf>[0];

/** Binary data can look like any number of IDs, which are not all looked up. */
const unknownIdsMax = 200;

export interface RegisteredSchema {
  readonly guid: string;
  readonly subjects: readonly string[];
}

export class ExportedSchemas {
  readonly #topic: string;
  /** Null for an ID that the registry lacks. */
  readonly #schemas = new Map<number, RegisteredSchema | null>();
  readonly #unknownCounts: Record<RecordPart, number> = { key: 0, value: 0 };

  constructor(topic: string) {
    this.#topic = topic;
  }

  /** Yields each ID that is new. The caller passes its schema to `set` before it continues. */
  *newIdsOf(records: readonly Contents[]): Generator<number> {
    for (const { part, id } of records.flatMap(schemaIdsOf)) {
      if (this.#schemas.has(id) || this.#unknownCounts[part] >= unknownIdsMax) continue;
      yield id;
      if (this.#schemas.get(id) === null) this.#unknownCounts[part] += 1;
    }
  }

  set(id: number, schema: RegisteredSchema | null): void {
    this.#schemas.set(id, schema);
  }

  /** Returns the fields `keySchemaGuid` and `valueSchemaGuid` of the record's line, where they apply. */
  fieldsOf(record: Contents): Record<string, string> {
    const fields: Record<string, string> = {};
    for (const { part, id, canBeLong } of this.#schemas.size === 0 ? [] : schemaIdsOf(record)) {
      const schema = this.#schemas.get(id);
      if (schema && (!canBeLong || schema.subjects.includes(`${this.#topic}-${part}`)))
        fields[`${part}SchemaGuid`] = schema.guid;
    }
    return fields;
  }
}

/** Returns why a line's record would not decode, or null. `found` is the GUID that its ID has here. */
export function findSchemaProblem(
  { id, guid }: { readonly id: number; readonly guid: string },
  found: string | null,
): string | null {
  if (found === guid) return null;
  return found === null
    ? `the record has schema ID ${id}, which this registry lacks and could give to another schema`
    : `the record has schema ID ${id}, which belongs to another schema in this registry`;
}
