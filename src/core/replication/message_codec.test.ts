import { expect, test } from "bun:test";
import fc from "fast-check";
import { leaderEpoch, offset, type Slot } from "../../base/ids.ts";
import { decodeMessage, encodeMessage, messageHeaderBytes } from "./message_codec.ts";
import type { AnyMessage } from "./messages.ts";

const slot = 7 as Slot;

function encoded(message: AnyMessage): Uint8Array {
  const header = new Uint8Array(messageHeaderBytes);
  const payload = encodeMessage(message, new DataView(header.buffer));
  // Offset by one byte: received frames are not aligned.
  const frame = new Uint8Array(1 + messageHeaderBytes + payload.byteLength);
  frame.set(header, 1);
  frame.set(payload, 1 + messageHeaderBytes);
  return frame.subarray(1);
}

const epoch = fc.integer({ min: 0, max: 0x7fffffff }).map(leaderEpoch);
const at = fc.integer({ min: 0, max: 2 ** 52 }).map(offset);
const unsigned = fc.integer({ min: 0, max: 2 ** 52 });
const replica = fc.record({
  base: at,
  count: fc.integer({ min: 1, max: 0xffffffff }),
  checksum: fc.integer({ min: 0, max: 0xffffffff }),
  batch: fc.uint8Array({ minLength: 1, maxLength: 99 }),
});
const digest = fc
  .array(fc.tuple(unsigned, unsigned, unsigned), { maxLength: 9 })
  .map((entries) => Float64Array.from(entries.flat()));

function kind<K extends AnyMessage["kind"]>(name: K) {
  return { kind: fc.constant(name), slot: fc.constant(slot) };
}

const bytes = fc.uint8Array({ maxLength: 99 });
const by = fc.constantFrom("timestamp" as const, "max-timestamp" as const);

const chunk = fc.record({ epoch, sequence: unsigned });
const query = fc.oneof(
  fc.record({ kind: fc.constant("producers" as const) }),
  fc.record({ kind: by, from: at, value: fc.integer() }),
  fc.record({
    kind: fc.constantFrom("batches" as const, "file" as const),
    from: at,
    bytesMax: unsigned,
  }),
);
const status = fc.constantFrom(...(["ok", "absent", "corrupt", "failed"] as const));

const messages: fc.Arbitrary<AnyMessage> = fc.oneof(
  fc.record({ ...kind("chunk-request"), request: unsigned, chunk, query }),
  fc.record({ ...kind("chunk-response"), request: unsigned, status, bytes }),
  fc.record({ ...kind("chunk-offer"), chunk, bytes: unsigned }),
  fc.record({ ...kind("chunk-stored"), chunk, incarnation: unsigned }),
  fc.record({ ...kind("producer-snapshot"), epoch, at, state: bytes }),
  fc.record({ ...kind("sizes-request"), request: unsigned, cursor: fc.nat() }),
  fc.record({
    ...kind("sizes-response"),
    request: unsigned,
    cursor: fc.nat(),
    spareBytes: unsigned,
    sizes: bytes,
  }),
  fc.record({ ...kind("stable-request"), from: at }),
  fc.record({
    ...kind("stable-response"),
    from: at,
    to: at,
    lastStable: at,
    highWatermark: at,
    aborted: fc.array(fc.record({ producerId: unsigned, firstOffset: at, lastOffset: at })),
  }),
  fc.record({ ...kind("snapshot-request"), request: unsigned }),
  fc.record({
    ...kind("snapshot-response"),
    request: unsigned,
    isConclusive: fc.boolean(),
    epoch,
    at,
    state: bytes,
  }),
  fc.record({ ...kind("headers-request"), request: unsigned, from: at, limit: at }),
  fc.record({
    ...kind("headers-response"),
    request: unsigned,
    isConclusive: fc.boolean(),
    next: at,
    headers: bytes,
  }),
  fc.record({
    ...kind("lookup-request"),
    request: unsigned,
    by,
    value: fc.integer(),
    from: at,
    limit: at,
  }),
  fc.record({
    ...kind("lookup-response"),
    request: unsigned,
    isConclusive: fc.boolean(),
    batch: bytes,
  }),
  fc
    .tuple(fc.record({ ...kind("store"), epoch, highWatermark: at }), replica)
    .map(([a, b]) => ({ ...a, ...b })),
  fc.record({ ...kind("stored"), epoch, base: at, incarnation: unsigned }),
  fc.record({ ...kind("backfilled"), epoch, base: at, incarnation: unsigned }),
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
    incarnation: unsigned,
    digest,
  }),
  fc.record({ ...kind("preempted"), by: epoch, fence: epoch }),
  fc
    .tuple(fc.record({ ...kind("recovery-store"), by: epoch, target: epoch }), replica)
    .map(([a, b]) => ({ ...a, ...b })),
  fc.record({
    ...kind("recovery-stored"),
    by: epoch,
    target: epoch,
    base: at,
    incarnation: unsigned,
  }),
  fc.record({ ...kind("batch-request"), epoch, base: at, end: at, by: epoch }),
  fc.record({ ...kind("batch-response"), epoch, by: epoch, base: at, replica: fc.constant(null) }),
  fc
    .tuple(fc.record({ ...kind("batch-response"), epoch, by: epoch }), replica)
    .map(([a, b]) => ({ ...a, base: b.base, replica: b })),
  fc.record({ ...kind("digest-request"), epoch, from: at, to: at }),
  fc.record({ ...kind("digest-response"), epoch, from: at, to: at, limbo: fc.boolean(), digest }),
  fc.record({
    ...kind("read"),
    request: unsigned,
    offset: at,
    bytesMax: fc.integer({ min: 0, max: 0xffffffff }),
    highWatermarkEpoch: epoch,
    highWatermark: at,
  }),
  fc.record({
    ...kind("read-response"),
    request: unsigned,
    result: fc.oneof(
      fc.record({ kind: fc.constant("present" as const), epoch, replica }),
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
    fc.property(messages, fc.nat(), fc.nat({ max: 255 }), (message, position, value) => {
      const frame = encoded(message).slice();
      frame[position % frame.byteLength] = value;
      const decoded = decodeMessage(frame, slot);
      if (decoded !== null) expect(encoded(decoded).byteLength).toBeLessThanOrEqual(frame.length);
      const truncated = frame.subarray(0, position % frame.byteLength);
      const part = decodeMessage(truncated, slot);
      if (part !== null) expect(truncated.byteLength).toBeGreaterThanOrEqual(messageHeaderBytes);
    }),
    { numRuns: 2000 },
  );
});

const ids = { slot, request: 1, epoch: leaderEpoch(1), by: leaderEpoch(2), base: offset(0) };
const range = { from: offset(0), to: offset(1), limit: offset(1), highWatermark: offset(1) };
const batch = { base: ids.base, count: 1, checksum: 7, batch: Uint8Array.of(1) };
const listing = { ...ids, ...range, limbo: false, digest: Float64Array.of(0, 1, 7) };
const store: AnyMessage = { kind: "store", ...ids, ...range, ...batch };
const readResponse: AnyMessage = {
  kind: "read-response",
  ...ids,
  result: { kind: "present", epoch: ids.epoch, replica: batch },
};

test.each<AnyMessage>([
  store,
  readResponse,
  { kind: "batch-response", ...ids, replica: batch },
  { kind: "sealed", ...listing, target: ids.epoch, incarnation: 1 },
  { kind: "digest-response", ...listing },
  { kind: "lookup-request", ...ids, ...range, by: "timestamp", value: 1 },
  { kind: "stable-response", slot, ...range, lastStable: 0, aborted: [] },
  {
    kind: "chunk-request",
    ...ids,
    chunk: { epoch: ids.epoch, sequence: 1 },
    query: { kind: "timestamp", from: range.from, value: 1 },
  },
])("replication: a $kind without its last byte or its header is rejected", (message) => {
  const frame = encoded(message);
  expect(decodeMessage(frame, slot)?.kind).toBe(message.kind);
  for (const end of [-1, messageHeaderBytes - 1])
    expect(decodeMessage(frame.subarray(0, end), slot)).toBeNull();
});

test.each([
  ["a negative epoch", { ...store, epoch: -1 }],
  ["a fractional offset", { ...store, base: 0.5 }],
  ["an unknown read result", { ...readResponse, result: { kind: "future" } }],
])("replication: a message with %s is rejected", (_, message) => {
  expect(decodeMessage(encoded(message as AnyMessage), slot)).toBeNull();
});
