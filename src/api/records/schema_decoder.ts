// Decodes framed keys and values on a record worker. The worker has no registry: a task brings the
// schemas that its caller may read, and reports the IDs that it lacks.

import {
  frameOf,
  payloadOf,
  type RecordPart,
  type SchemaId,
  schemaIdOf,
} from "../../contracts/log/schema_frame.ts";
import {
  attempt,
  canDecodingAdd,
  threadLimits,
  decoderOf,
  type Outcome,
} from "../../registry/formats/tasks.ts";
import type { StoredRecord } from "../../wire/records.ts";
import type { Schemas } from "../schemas/serde.ts";
import type { TextFinder } from "./text_finder.ts";
import type { Decoded } from "../../record_codec/record_codec.ts";

export class SchemaDecoder {
  /** All IDs of the records that have an unknown one. */
  readonly missing = new Set<SchemaId>();
  readonly #schemas: ReadonlyMap<SchemaId, Schemas[number][1]>;
  readonly #decoders = new Map<SchemaId, Outcome<ReturnType<typeof decoderOf>>>();
  readonly #canAdd = new Map<SchemaId, boolean>();
  #charsLeft = threadLimits.decodedCharsMax;

  constructor(schemas: Schemas) {
    this.#schemas = new Map(schemas);
  }

  /** True once the task has decoded so much that it should end. */
  get isHalfSpent(): boolean {
    return this.#charsLeft < threadLimits.decodedCharsMax / 2;
  }

  /** Adds to `missing` unless the schemas of these parts are known. */
  require(record: StoredRecord, parts: readonly RecordPart[]): void {
    const ids = parts.flatMap((part) => {
      const frame = frameOf(record, part);
      return frame === null ? [] : [schemaIdOf(frame)];
    });
    if (!ids.every((id) => this.#schemas.has(id))) for (const id of ids) this.missing.add(id);
  }

  /** Whether decoding with the schema could reveal the task's text, or its ID has yet to be reported missing. */
  canReveal(id: SchemaId, finder: TextFinder): boolean {
    const known = this.#canAdd.get(id);
    if (known !== undefined) return known;
    const schema = this.#schemas.get(id);
    if (schema === undefined) return !this.missing.has(id);
    const isIn = (name: string): boolean => finder.isIn(Buffer.from(name));
    const outcome = attempt(
      () => "source" in schema && canDecodingAdd(schema.source, finder.text, isIn),
    );
    return this.#canAdd.getOrInsert(id, outcome.kind === "ok" && outcome.value);
  }

  decode(record: StoredRecord, part: RecordPart): Decoded {
    const frame = frameOf(record, part);
    if (frame === null) return null;
    const id = schemaIdOf(frame);
    const schema = this.#schemas.get(id);
    if (schema === undefined) return { error: "the records have too many schemas; request fewer" };
    if ("error" in schema) return schema;
    const decoder = this.#decoders.get(id) ?? attempt(() => decoderOf(schema.source));
    this.#decoders.set(id, decoder);
    const fail = (error: string): Decoded => ({ id: schema.id, error });
    if (decoder.kind === "error") return fail(`Invalid schema: ${decoder.message}`);
    const json = attempt(() => (this.#charsLeft < 0 ? "" : decoder.value(payloadOf(frame))));
    if (json.kind === "error") return fail(json.message);
    this.#charsLeft -= json.value.length;
    if (this.#charsLeft >= 0) return { id: schema.id, json: json.value };
    return fail(
      `the records decode to more than ${threadLimits.decodedCharsMax} bytes; request fewer`,
    );
  }
}
