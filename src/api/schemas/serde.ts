// Converts keys and values between Confluent's framing and JSON, with one worker task per schema.

import {
  latestVersion,
  RegistryError,
  registryLimits,
  type SchemaVersion,
  type Source,
} from "../../registry/contract.ts";
import {
  frameWithSchemaId,
  noSchemaId,
  payloadOf,
  type RecordPart,
  type SchemaId,
  schemaHeaders,
  schemaIdOf,
} from "../../contracts/log/schema_frame.ts";
import type { RegistryState, SchemaRegistry } from "../../registry/registry.ts";
import { Problem } from "../gateway/problems.ts";
import type { Session } from "../gateway/session.ts";
import { findReadable } from "./access.ts";
import { registryOf } from "./loader.ts";
import {
  type Decoded,
  keyColumn,
  type RecordList,
  valueColumn,
} from "../../record_codec/record_codec.ts";

/** What a worker needs to decode the frames with each ID. */
export type Schemas = readonly (readonly [
  SchemaId,
  { readonly id?: number } & ({ readonly source: Source } | { readonly error: string }),
])[];

/** Reads the registry's log only if an ID is unknown. */
async function stateWith(session: Session, ids: readonly SchemaId[]) {
  const registry = await registryOf(session);
  const isCached = ids.every((id) => findReadable(session, registry.store.state, id) !== undefined);
  return isCached ? registry.store.state : registry.current();
}

/** Schemas that are collected only when their task starts, because they can take megabytes. */
export interface SchemaSelection {
  readonly ids: readonly SchemaId[];
  collect(): Schemas;
}

/** `collect` adds the subjects that make the schemas readable to `subjects`. */
export async function selectSchemas(
  session: Session,
  ids: readonly SchemaId[],
  subjects?: Set<string>,
): Promise<SchemaSelection> {
  const state = await stateWith(session, ids);
  return { ids, collect: () => collectSchemas(session, state, ids, subjects) };
}

/** Looks up the IDs in order, until their schemas are too large. The first two always fit. */
function collectSchemas(
  session: Session,
  state: RegistryState,
  ids: readonly SchemaId[],
  subjects?: Set<string>,
): Schemas {
  const schemas = new Map<SchemaId, Schemas[number][1]>();
  let chars = 0;
  for (const id of ids) {
    if (chars > registryLimits.closureBytesMax) break;
    const version = findReadable(session, state, id);
    const known = version?.id ?? id;
    const label = typeof known === "number" && { id: known };
    schemas.set(id, { ...label, error: `schema ${id} not found` });
    if (version === undefined) continue;
    subjects?.add(version.subject);
    const walk = { size: 0 };
    try {
      schemas.set(id, { ...label, source: state.sourceOf(version, walk) });
    } catch (error) {
      if (!(error instanceof RegistryError)) throw error;
      schemas.set(id, { ...label, error: error.message });
    }
    chars += Math.min(walk.size, registryLimits.closureBytesMax);
  }
  return [...schemas];
}

/** Returns one result per input. An unknown ID or a malformed payload fails only its own entry. */
export async function decodeFramed(
  session: Session,
  inputs: readonly (Uint8Array | null)[],
): Promise<Decoded[]> {
  const results: Decoded[] = inputs.map(() => null);
  const entries = inputs.flatMap((bytes, index) => (bytes === null ? [] : [{ bytes, index }]));
  const byId = Map.groupBy(entries, ({ bytes }) => schemaIdOf(bytes));
  byId.delete(noSchemaId);
  if (byId.size === 0) return results;
  const registry = await registryOf(session);
  const state = await stateWith(session, [...byId.keys()]);
  // The worker and this thread each hold a result before it can be charged.
  let charsLeft = Math.min(registryLimits.decodedBytesMax, session.gateway.memoryLimit / 64);
  for (const [id, group] of byId) {
    const version = findReadable(session, state, id);
    const known = version?.id ?? id;
    const label = typeof known === "number" && { id: known };
    try {
      // A view would take its whole buffer to the worker.
      const payloads = group.map(({ bytes }) => new Uint8Array(payloadOf(bytes)));
      const outcomes =
        version === undefined
          ? []
          : await registry.run("decode", state.sourceOf(version), payloads, charsLeft);
      for (const [i, { index }] of group.entries()) {
        const outcome = outcomes[i] ?? { kind: "error", message: `schema ${id} not found` };
        results[index] =
          outcome.kind === "ok"
            ? { ...label, json: outcome.value }
            : { ...label, error: outcome.message };
        if (outcome.kind === "ok") charsLeft -= outcome.value.length;
      }
    } catch (error) {
      if (!(error instanceof RegistryError) || error.status >= 500) throw error;
      for (const { index } of group) results[index] = { ...label, error: error.message };
      // A schema whose references cannot be collected fails without a wait for the worker.
      await registry.nextSlice();
    }
  }
  return results;
}

export interface EncodeTarget {
  readonly subject: string;
  /** Default: the latest. */
  readonly version?: number | undefined;
  /** A Protobuf message. Default: the first. */
  readonly message?: string | undefined;
}

/** The parts of a write's records that are encoded, each with its schema. */
export type PartSchemas = readonly (readonly [RecordPart, EncodeTarget])[];

/** How many earlier versions a rejected record is tried with. */
const olderVersionsMax = 5;

/** Returns the newest version before `latest` that can encode the text, or null. */
async function findOlderMatch(
  registry: SchemaRegistry,
  state: RegistryState,
  latest: SchemaVersion,
  text: string,
  message: string | null,
): Promise<number | null> {
  const older = state.versionsOf(latest.subject).filter(({ version }) => version < latest.version);
  for (const each of older.slice(-olderVersionsMax).toReversed()) {
    try {
      const { ends } = await registry.run("encode", state.sourceOf(each), [text], message);
      if (ends.length > 0) return each.version;
    } catch (error) {
      if (!(error instanceof RegistryError)) throw error;
    }
  }
  return null;
}

/**
 * Encodes JSON texts. Throws `invalid-record` with the `index` of the first that does not match. `pinning`
 * says how the caller selects a version.
 */
export async function encodeFramed(
  session: Session,
  target: EncodeTarget,
  texts: readonly (string | null)[],
  pinning = (version: number) =>
    `select it with the field version, or as ${target.subject}:${version} in the CLI`,
) {
  const { subject, version: requested = latestVersion, message = null } = target;
  session.authorize("Describe", "Subject", subject);
  const registry = await registryOf(session);
  const state = await registry.current();
  const schema = state.requireVersion(subject, requested);
  const { id, version } = schema;
  const present = texts.filter((text) => text !== null);
  const { bytes, ends, failure } = await registry.run(
    "encode",
    state.sourceOf(schema),
    present,
    message,
  );
  // Defaults can make a record far larger than its JSON, and the caller copies it.
  session.retain(3 * bytes.length);
  const failed = present[ends.length];
  if (failed !== undefined) {
    const index = texts.flatMap((text, i) => (text === null ? [] : i))[ends.length];
    const isPinned = requested !== latestVersion;
    const older = isPinned ? null : await findOlderMatch(registry, state, schema, failed, message);
    const remedy =
      older === null
        ? "Correct it and send it again"
        : `It matches version ${older}, so the schema has changed. To keep writing that version, ${pinning(older)}`;
    const detail = `a record does not match version ${version} of subject "${subject}": ${failure}. ${remedy}.`;
    throw new Problem("invalid-record", detail, { index });
  }
  let count = 0;
  const values = texts.map((text) => {
    if (text === null) return null;
    count += 1;
    return frameWithSchemaId(
      id,
      bytes.subarray(count === 1 ? 0 : ends[count - 2], ends[count - 1]),
    );
  });
  return { id, version, values };
}

const decoder = new TextDecoder();

/** Replaces the key or the value of each record, which is JSON. Throws like `encodeFramed`. */
export async function encodeRecords(
  session: Session,
  target: EncodeTarget,
  records: RecordList,
  part: RecordPart,
): Promise<void> {
  const column = part === "key" ? keyColumn : valueColumn;
  const texts = records.partitions.map((_, i) => {
    const json = records.fieldAt(i, column);
    return json && decoder.decode(json);
  });
  const pinning = (version: number) => `add ${part}SchemaVersion=${version} to the URL`;
  const { values } = await encodeFramed(session, target, texts, pinning);
  records.side.reserve(values.reduce((sum, each) => sum + (each?.length ?? 0), 0));
  for (const [i, value] of values.entries()) {
    if (value !== null) records.replaceField(i, column, value);
    // The header of a consumed record would override the new prefix.
    records.removeHeaders(i, [schemaHeaders[part]]);
  }
}
