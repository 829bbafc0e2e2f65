// Conditional produce: Idempotency-Key (IETF draft) and Pyralog-Expected-Offset.
//
// Keys need no separate store. The batch gets a producer ID hashed from the key and a sequence
// hashed from the payload. The idempotent producer rules then return the original offset for a
// retry, even after a restart, and reject the same key with another payload as out of order.
// Records without a record key are partitioned by the Idempotency-Key. A retry is no longer
// recognized after its key is evicted (core/partition/producers/producers.ts).

import { fixedPartitionSequence, keyedProducerIdMin, type Offset, offset } from "../../base/ids.ts";
import type { Caller } from "../../contracts/host/node_contract.ts";
import type { BatchOptions } from "../../wire/records.ts";
import { Problem } from "./problems.ts";

/** Conditions that apply to every batch of a request. */
export interface Conditions {
  /** Requests with the same values are stored only once. */
  readonly idempotency?: Idempotency;
  /** Append only if this is the log end offset. */
  readonly expectedEnd?: Offset;
  /** Append only if the one key of the records has not changed since this version. */
  readonly ifVersion?: string | undefined;
}

export interface Idempotency {
  readonly producerId: number;
  readonly sequence: number;
  /** Selects the partition of records that have neither a partition nor a key. */
  readonly partitionSeed: number;
}

export const keyHeader = "idempotency-key";
export const expectedHeader = "pyralog-expected-offset";
const keyCharsMax = 255;
const noConditions: Conditions = {};

/** `payload` returns every part of the request that distinguishes it from another. */
export function conditionsOf(
  { principal }: Caller,
  request: Pick<Request, "headers">,
  payload: () => readonly (string | Uint8Array)[],
) {
  const key = request.headers.get(keyHeader);
  const expected = request.headers.get(expectedHeader);
  if (key === null && expected === null) return noConditions;
  const conditions: Conditions = {
    ...(key !== null && { idempotency: idempotencyOf(principal, key, payload()) }),
    ...(expected !== null && { expectedEnd: parseExpectedOffset(expected) }),
  };
  return conditions;
}

/** For NDJSON streams and raw record batches, which support neither header. */
export function rejectConditions(request: Request, what: string): void {
  for (const name of [keyHeader, expectedHeader]) {
    if (!request.headers.has(name)) continue;
    const remedy = "Remove the header, or send the records as application/json.";
    throw new Problem("validation", `${what} do not support ${name}. ${remedy}`);
  }
}

/** For an RPC method that changes something else than the end of one partition. */
export function checkNoExpectedOffset(metadata: Headers): void {
  if (!metadata.has(expectedHeader)) return;
  throw new Problem("validation", `${expectedHeader} applies only to Produce. Remove it.`);
}

export function idempotencyOf(
  principal: string,
  key: string,
  payload: readonly (string | Uint8Array)[],
): Idempotency {
  if (key.length === 0 || key.length > keyCharsMax) {
    const remedy = "Use a UUID, for example.";
    throw new Problem(
      "validation",
      `an Idempotency-Key must have 1 to ${keyCharsMax} characters. ${remedy}`,
    );
  }
  // Otherwise one principal could suppress the records of another by using its keys first.
  const keyHash = hashOf([principal, key]);
  const payloadHash = hashOf(payload);
  const high = keyHash.getUint32(0) % 2 ** 20;
  return {
    producerId: keyedProducerIdMin + high * 2 ** 32 + keyHash.getUint32(4),
    sequence: payloadHash.getUint32(0) >>> 1,
    partitionSeed: keyHash.getUint32(8),
  };
}

/**
 * The header fields of a batch with the records `indexes` of a request, in a generation of its topic.
 * `hasAllRecords` says that no record of the request was left out.
 */
export function producerOf(
  { producerId, sequence }: Idempotency,
  generation: number,
  indexes: readonly number[],
  hasAllRecords: boolean,
): BatchOptions {
  // Where an attempt could have chosen other records, its batch must not pass for this one.
  const isFixed = generation === 0 && hasAllRecords;
  const id = (producerId - keyedProducerIdMin + generation) % keyedProducerIdMin;
  const hashed = isFixed ? sequence : hashOf([`${sequence}`, indexes.join()]).getUint32(0) >>> 1;
  return {
    producerId: keyedProducerIdMin + id,
    producerEpoch: generation,
    baseSequence: hashed === fixedPartitionSequence ? hashed + 1 : hashed,
  };
}

function hashOf(parts: readonly (string | Uint8Array)[]): DataView {
  const hasher = new Bun.CryptoHasher("sha256");
  for (const part of parts) {
    // Length prefixes keep different lists from hashing to the same value.
    hasher.update(`${part.length}:`);
    hasher.update(part);
  }
  const { buffer, byteOffset, byteLength } = hasher.digest();
  return new DataView(buffer, byteOffset, byteLength);
}

function parseExpectedOffset(text: string): Offset {
  const value = /^\d{1,16}$/.test(text) ? Number(text) : Number.NaN;
  if (Number.isSafeInteger(value)) return offset(value);
  const remedy = "Send the offset that the next record should get.";
  throw new Problem(
    "validation",
    `Pyralog-Expected-Offset "${text}" is not a valid offset. ${remedy}`,
  );
}
