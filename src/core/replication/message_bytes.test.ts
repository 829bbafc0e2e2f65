import { expect, test } from "bun:test";
import fc from "fast-check";
import { leaderEpoch, offset, type Slot } from "../../base/ids.ts";
import { decodeMessage, encodeMessage, messageHeadBytes } from "./message_bytes.ts";
import type { AnyMessage } from "./messages.ts";

const slot = 7 as Slot;

function encoded(message: AnyMessage): Uint8Array {
  const head = new Uint8Array(messageHeadBytes);
  const payload = encodeMessage(message, new DataView(head.buffer));
  // Offset by one byte: received frames are not aligned.
  const frame = new Uint8Array(1 + messageHeadBytes + payload.byteLength);
  frame.set(head, 1);
  frame.set(payload, 1 + messageHeadBytes);
  return frame.subarray(1);
}

const epoch = fc.integer({ min: 0, max: 0x7fffffff }).map(leaderEpoch);
const at = fc.integer({ min: 0, max: 2 ** 52 }).map(offset);
const whole = fc.integer({ min: 0, max: 2 ** 52 });
const copy = fc.record({
  base: at,
  count: fc.integer({ min: 1, max: 0xffffffff }),
  checksum: fc.integer({ min: 0, max: 0xffffffff }),
  batch: fc.uint8Array({ minLength: 1, maxLength: 99 }),
});
const digest = fc
  .array(fc.tuple(whole, whole, whole), { maxLength: 9 })
  .map((rows) => Float64Array.from(rows.flat()));

function kind<K extends AnyMessage["kind"]>(name: K) {
  return { kind: fc.constant(name), slot: fc.constant(slot) };
}

const bytes = fc.uint8Array({ maxLength: 99 });
const by = fc.constantFrom("timestamp" as const, "max-timestamp" as const);

const messages: fc.Arbitrary<AnyMessage> = fc.oneof(
  fc.record({ ...kind("sidecar"), epoch, at, state: bytes }),
  fc.record({ ...kind("sidecar-ask"), request: whole }),
  fc.record({
    ...kind("sidecar-told"),
    request: whole,
    isCertain: fc.boolean(),
    epoch,
    at,
    state: bytes,
  }),
  fc.record({ ...kind("headers-ask"), request: whole, from: at, limit: at }),
  fc.record({
    ...kind("headers-told"),
    request: whole,
    isCertain: fc.boolean(),
    next: at,
    headers: bytes,
  }),
  fc.record({
    ...kind("lookup-ask"),
    request: whole,
    by,
    value: fc.integer(),
    from: at,
    limit: at,
  }),
  fc.record({ ...kind("lookup-told"), request: whole, isCertain: fc.boolean(), batch: bytes }),
  fc
    .tuple(fc.record({ ...kind("store"), epoch, highWatermark: at }), copy)
    .map(([a, b]) => ({ ...a, ...b })),
  fc.record({ ...kind("stored"), epoch, base: at, incarnation: whole }),
  fc.record({ ...kind("backfilled"), epoch, base: at, incarnation: whole }),
  fc.record({ ...kind("fenced-off"), epoch, fence: epoch }),
  fc.record({ ...kind("in-limbo"), epoch }),
  fc.record({ ...kind("release"), epoch, highWatermark: at }),
  fc.record({ ...kind("seal"), by: epoch, target: epoch }),
  fc.record({
    ...kind("sealed"),
    by: epoch,
    target: epoch,
    highWatermark: at,
    limbo: fc.boolean(),
    incarnation: whole,
    digest,
  }),
  fc.record({ ...kind("preempted"), by: epoch, fence: epoch }),
  fc
    .tuple(fc.record({ ...kind("recovery-store"), by: epoch, target: epoch }), copy)
    .map(([a, b]) => ({ ...a, ...b })),
  fc.record({
    ...kind("recovery-stored"),
    by: epoch,
    target: epoch,
    base: at,
    incarnation: whole,
  }),
  fc.record({ ...kind("copy-out"), epoch, base: at, by: epoch }),
  fc.record({ ...kind("copied"), epoch, by: epoch, base: at, copy: fc.constant(null) }),
  fc
    .tuple(fc.record({ ...kind("copied"), epoch, by: epoch }), copy)
    .map(([a, b]) => ({ ...a, base: b.base, copy: b })),
  fc.record({ ...kind("list"), epoch, from: at, to: at }),
  fc.record({ ...kind("listed"), epoch, from: at, to: at, limbo: fc.boolean(), digest }),
  fc.record({
    ...kind("read"),
    request: whole,
    offset: at,
    bytesMax: fc.integer({ min: 0, max: 0xffffffff }),
    highWatermarkEpoch: epoch,
    highWatermark: at,
  }),
  fc.record({
    ...kind("read-answer"),
    request: whole,
    answer: fc.oneof(
      fc.record({ kind: fc.constant("present" as const), epoch, copy }),
      fc.record({ kind: fc.constantFrom("absent", "unknown", "behind", "elsewhere") }),
      fc.record({ kind: fc.constant("trimmed" as const), logStart: at }),
    ),
  }),
);

test("replication: every message survives an encode and decode", () => {
  fc.assert(
    fc.property(messages, (message) => {
      expect(decodeMessage(encoded(message), slot)).toEqual(message);
    }),
    { numRuns: 2000 },
  );
});

test("replication: corrupt or truncated bytes never make the decoder throw", () => {
  fc.assert(
    fc.property(messages, fc.nat(), fc.nat({ max: 255 }), (message, place, value) => {
      const frame = encoded(message).slice();
      frame[place % frame.byteLength] = value;
      const decoded = decodeMessage(frame, slot);
      if (decoded !== null) expect(encoded(decoded).byteLength).toBeLessThanOrEqual(frame.length);
      const cut = frame.subarray(0, place % frame.byteLength);
      const part = decodeMessage(cut, slot);
      if (part !== null) expect(cut.byteLength).toBeGreaterThanOrEqual(messageHeadBytes);
    }),
    { numRuns: 2000 },
  );
});
