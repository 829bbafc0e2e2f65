// Fuzzes the decoders in `src/wire`: every message version, request headers and record batches.
//
//   bun test/fuzz/wire.ts [seed] [seconds]
//
// A seed and a round count reproduce a run exactly. Invariants for any input:
// - Decoding returns a value or a rejection and never throws.
// - A value has no more array elements than input bytes, and it round-trips.
// - The reference interpreter gives the same result.
// - No input takes longer than 100 ms; a slow input is repeated before it counts.

import { isDeepStrictEqual } from "node:util";
import * as fc from "fast-check";
import { summaryStride } from "../../src/contracts/log/batch_summary.ts";
import { batchHeaderBytes, checkBatch, stampCrc } from "../../src/wire/batch.ts";
import { decodeMessage, encodeMessage } from "../../src/wire/codec.ts";
import { decodeRequestHeader } from "../../src/wire/frame.ts";
import { interpretDecode } from "./codec/interpreter.ts";
import type { AnyMessage } from "../../src/wire/layout.ts";
import { buildBatch, readBatch } from "../../src/wire/records.ts";
import { isRejected } from "../../src/wire/rejection.ts";
import { Writer } from "../../src/wire/writer.ts";
import { allVersions, valuesOf } from "./codec/arbitrary.ts";
import { mutate } from "./codec/mutate.ts";

const samplesPerPair = 6;
const hangMs = 100;

interface Target {
  readonly message: AnyMessage;
  readonly version: number;
  readonly corpus: readonly Uint8Array[];
}

export interface FuzzReport {
  readonly seed: number;
  readonly rounds: number;
  readonly accepted: number;
  readonly rejected: number;
}

/** A small seeded generator, sufficient for choosing mutations. */
function mulberry32(seed: number): () => number {
  let state = seed | 0;
  return () => {
    state = (state + 0x6d2b79f5) | 0;
    let t = Math.imul(state ^ (state >>> 15), state | 1);
    t ^= t + Math.imul(t ^ (t >>> 7), t | 61);
    return (t ^ (t >>> 14)) >>> 0;
  };
}

function targets(seed: number): Promise<readonly Target[]> {
  const writer = new Writer();
  const pending = allVersions.map(async ([message, version]) => {
    const values = await fc.sample(valuesOf(message.root.spec, version), {
      seed,
      numRuns: samplesPerPair,
    });
    const corpus = values.map((value) => {
      writer.reset();
      encodeMessage(message, version, writer, value);
      return writer.written().slice();
    });
    return { message, version, corpus };
  });
  return Promise.all(pending);
}

/** A violated invariant, with the input that triggers it. */
class Finding extends Error {
  constructor(what: string, bytes: Uint8Array) {
    super(`${what}: ${Buffer.from(bytes).toString("hex")}`);
  }
}

function countElements(value: unknown): number {
  if (Array.isArray(value)) {
    return value.reduce((sum: number, one) => sum + 1 + countElements(one), 0);
  }
  if (typeof value !== "object" || value === null || value instanceof Uint8Array) return 0;
  return Object.values(value).reduce((sum: number, one) => sum + countElements(one), 0);
}

const writer = new Writer();

/** Checks one input against both codecs. Returns whether it was accepted. */
function checkMessage({ message, version }: Target, bytes: Uint8Array): boolean {
  const name = `${message.name} v${version}`;
  const decoded = decodeMessage(message, version, bytes);
  let reference: unknown;
  let rejected = false;
  try {
    reference = interpretDecode(message, version, bytes);
  } catch {
    rejected = true;
  }
  if (rejected !== isRejected(decoded)) throw new Finding(`${name}: the codecs disagree`, bytes);
  if (isRejected(decoded)) return false;
  if (!isDeepStrictEqual(decoded, reference)) throw new Finding(`${name}: values differ`, bytes);
  if (countElements(decoded) > bytes.length) throw new Finding(`${name}: too many elements`, bytes);
  writer.reset();
  encodeMessage(message, version, writer, decoded);
  const again = decodeMessage(message, version, writer.bytes, 0, writer.position);
  if (!isDeepStrictEqual(again, decoded)) throw new Finding(`${name}: no round trip`, bytes);
  return true;
}

const summary = new Float64Array(summaryStride);

/** Checks the bytes as a batch, then again with a valid CRC so that the records are parsed. */
function checkBatchBytes(bytes: Uint8Array): void {
  checkBatch(bytes, 0, bytes.length, summary, 0);
  if (!summary.every((field) => Number.isFinite(field)))
    throw new Finding("summary is not finite", bytes);
  const records = readBatch(bytes);
  if (isRejected(records) || bytes.length < batchHeaderBytes) return;
  stampCrc(bytes, new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength), 0);
  checkBatch(bytes, 0, bytes.length, summary, 0);
}

/**
 * Runs `rounds` rounds, or until `until` returns true. Timing is checked only if `until` is given,
 * so that a busy machine cannot fail a test. Throws the first finding.
 */
export async function fuzzWire(
  seed: number,
  rounds: number,
  until?: () => boolean,
): Promise<FuzzReport> {
  const next = mulberry32(seed);
  const all = await targets(seed);
  const records = Array.from({ length: 3 }, (_, i) => ({
    key: i === 1 ? null : new Uint8Array(i * 40),
    value: new Uint8Array(i),
    headers: [{ key: "h", value: i === 0 ? null : new Uint8Array(2) }],
    timestamp: 1_700_000_000_000 + i * 1000,
  }));
  const batch = buildBatch(records);
  let accepted = 0;
  let round = 0;
  for (; round < rounds && !(round % 256 === 0 && until?.() === true); round += 1) {
    const target = all[next() % all.length];
    const source = target?.corpus[next() % samplesPerPair];
    if (target === undefined || source === undefined)
      throw new Error("no corpus for this message version");
    const mutations = Array.from({ length: 2 + (next() % 4) * 2 }, next);
    const bytes = mutate(source, mutations);
    const started = performance.now();
    if (checkMessage(target, bytes)) accepted += 1;
    const slow = performance.now() - started > hangMs;
    if (slow && until !== undefined) confirmSlow(target, bytes);
    if (round % 4 === 0) checkBatchBytes(mutate(batch, mutations));
    if (round % 4 === 1) decodeRequestHeader(bytes, 0, bytes.length);
  }
  return { seed, rounds: round, accepted, rejected: round - accepted };
}

/**
 * The machine may have been busy, so the input counts only if a repeat takes three times the limit.
 */
function confirmSlow(target: Target, bytes: Uint8Array): void {
  const started = performance.now();
  checkMessage(target, bytes);
  if (performance.now() - started > hangMs * 3) throw new Finding("slow", bytes);
}

if (import.meta.main) {
  const seed = Number(process.argv[2] ?? Math.floor(Math.random() * 2 ** 31));
  const stop = performance.now() + Number(process.argv[3] ?? 60) * 1000;
  console.error(`seed ${seed}`);
  const report = await fuzzWire(seed, Number.POSITIVE_INFINITY, () => performance.now() > stop);
  console.log(JSON.stringify({ fuzz: "wire", ...report }));
}
