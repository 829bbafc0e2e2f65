// Generates fuzz steps: a request of any advertised API and version, either intact or with a
// mutated body, header or length. A step depends only on the seed, its index and the values learned
// from earlier responses.

import { type AnyApi, apis } from "../../src/wire/apis.ts";
import { encodeRequestFrame } from "../../src/wire/frame.ts";
import { Writer } from "../../src/wire/writer.ts";
import { Random } from "../cluster/chaos/payload.ts";
import { mutate } from "./codec/mutate.ts";
import { connections, type Step } from "./run.ts";
import { RequestGenerator } from "./request_generator.ts";
import type { Vocabulary } from "./vocabulary.ts";

/** Every advertised API and version. */
export const pairs: readonly (readonly [AnyApi, number])[] = Object.values(apis).flatMap((api) => {
  const [first, last] = api.versions;
  return Array.from({ length: last - first + 1 }, (_, i) => [api, first + i] as const);
});

/** Larger bodies are mutated in place, because splicing them would dominate the run time. */
const splicedBytesMax = 4096;
const clientIds = [null, "fuzz", "", "client-of-a-longer-name"];
const noBytes = new Uint8Array(0);
const writer = new Writer();

function request(api: AnyApi, version: number, random: Random, vocabulary: Vocabulary): Uint8Array {
  const value = new RequestGenerator(random, version, vocabulary).struct(api.request.root.spec, "");
  writer.reset();
  const clientId = clientIds[random.below(clientIds.length)] ?? null;
  encodeRequestFrame(api, version, random.word(), clientId, writer, value);
  return writer.written().slice();
}

function mutateBody(body: Uint8Array, random: Random): Uint8Array {
  const choices: number[] = [];
  for (let left = 2 + random.below(4) * 2; left > 0; left -= 1) choices.push(random.word() >>> 0);
  if (body.length <= splicedBytesMax) return mutate(body, choices);
  const bytes = body.slice();
  for (const roll of choices) bytes[roll % bytes.length] = roll >>> 24;
  return bytes;
}

function framed(head: Uint8Array, body: Uint8Array): Uint8Array {
  const frame = new Uint8Array(4 + head.length + body.length);
  new DataView(frame.buffer).setInt32(0, head.length + body.length);
  frame.set(head, 4);
  frame.set(body, 4 + head.length);
  return frame;
}

/**
 * Most mutations preserve key, version and correlation id; otherwise few bodies would be decoded.
 */
const idBytes = 8;

/** Intact requests create the state that mutated ones refer to: members, sessions and records. */
const intactPercent = 15;

function mutateFrame(frame: Uint8Array, roll: number, random: Random): Uint8Array {
  if (roll < intactPercent) return frame;
  if (roll < 94) {
    return framed(frame.subarray(4, 4 + idBytes), mutateBody(frame.subarray(4 + idBytes), random));
  }
  if (roll < 97) return framed(noBytes, mutateBody(frame.subarray(4), random));
  const copy = frame.slice();
  const view = new DataView(copy.buffer);
  if (roll < 98) view.setInt32(0, random.chance(50) ? random.word() : random.below(300));
  else view.setInt16(6, random.chance(50) ? random.below(40) - 10 : random.word());
  return copy;
}

function split(bytes: Uint8Array, random: Random): Uint8Array[] {
  const at = random.below(bytes.length);
  const rest = bytes.subarray(at);
  const second = random.below(rest.length);
  return [bytes.subarray(0, at), rest.subarray(0, second), rest.subarray(second)].filter(
    (chunk) => chunk.length > 0,
  );
}

export function generateStep(seed: number, index: number, vocabulary: Vocabulary): Step {
  const random = new Random(seed, index);
  const [api, version] = pairs[random.below(pairs.length)] ?? [apis.Metadata, 0];
  const original = request(api, version, random, vocabulary);
  const roll = random.below(100);
  let bytes = mutateFrame(original, roll, random);
  if (random.chance(6)) {
    const pipelined = request(apis.ApiVersions, 2, random, vocabulary);
    bytes = new Uint8Array(Buffer.concat([bytes, pipelined]));
  }
  return {
    connection: random.below(connections),
    chunks: random.chance(12) ? split(bytes, random) : [bytes],
    window: random.chance(4) ? 1 + random.below(200) : 0,
    tickMs: random.chance(20) ? random.below(2000) : 0,
    expiresTimeouts: random.chance(1),
    disconnect: random.chance(3),
    mutated: roll >= intactPercent,
  };
}
