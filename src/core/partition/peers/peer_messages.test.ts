import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { leaderEpoch, offset, slot as slotOf } from "../../../base/ids.ts";
import {
  type AnyMessage,
  decodeMessage,
  encodeMessage,
  messageHeaderBytes,
  messageTables,
} from "./peer_messages.ts";
import released from "./peer_messages.vectors.json" with { type: "json" };

const slot = slotOf(7);

function encoded(message: AnyMessage): Uint8Array {
  // The channel reuses its header, so the encoder must clear the fields that it does not use.
  const header = new Uint8Array(messageHeaderBytes).fill(0xff, 0, 4).fill(0xff, 24, 64);
  const payload = encodeMessage(message, new DataView(header.buffer));
  // Offset by one byte: received frames are not aligned.
  return Uint8Array.of(0, ...header, ...payload).subarray(1);
}

// Every field has its own value, so that two swapped fields change the bytes.
const epoch = leaderEpoch(0x11);
const by = leaderEpoch(0x22);
const target = leaderEpoch(0x33);
const fence = leaderEpoch(0x7fffffff);
const base = offset(2 ** 40 + 1);
const end = offset(2 ** 41 + 3);
const highWatermark = offset(2 ** 42 + 5);
const request = 2 ** 52 + 7;
const incarnation = 9;
const bytes = Uint8Array.of(1, 2, 3);
const replica = { base, count: 0x80000005, checksum: 0xfedcba98, batch: bytes };
const digest = Float64Array.of(base, 5, 0xfedcba98);
const chunk = { epoch, sequence: 13 };
const lookup = {
  kind: "lookup-request",
  slot,
  request,
  from: base,
  limit: end,
  ownerHash: 0,
} as const;
const aborted = [{ producerId: 17, firstOffset: 19, lastOffset: 23 }];

const examples: readonly AnyMessage[] = [
  { kind: "store", slot, epoch, highWatermark, ...replica },
  { kind: "stored", slot, epoch, base, lastBase: offset(0), incarnation },
  { kind: "backfilled", slot, epoch, base, incarnation },
  { kind: "fenced-off", slot, epoch, fence },
  { kind: "in-limbo", slot, epoch },
  { kind: "release", storedTo: offset(0), incarnation: 0, slot, epoch, highWatermark },
  { kind: "seal", slot, by, target },
  {
    kind: "sealed",
    slot,
    by,
    target,
    highWatermark,
    limbo: true,
    isProven: false,
    incarnation,
    digest,
  },
  { kind: "preempted", slot, by, fence },
  { kind: "recovery-store", slot, by, target, ...replica },
  { kind: "recovery-stored", slot, by, target, base, incarnation },
  { kind: "batch-request", bytesMax: 0, slot, epoch, base, end, by },
  { kind: "batch-response", slot, epoch, base, by, replica },
  { kind: "batch-response", slot, epoch, base, by, replica: null },
  { kind: "digest-request", shift: 0, placementHash: 0, slot, epoch, from: base, to: end },
  {
    kind: "digest-response",
    slot,
    epoch,
    from: base,
    to: end,
    placementHash: 0,
    limbo: true,
    isProven: false,
    hasReadError: false,
    digest,
  },
  {
    kind: "read",
    slot,
    request,
    offset: base,
    bytesMax: 29,
    highWatermarkEpoch: epoch,
    highWatermark,
  },
  ...(
    [
      { kind: "present", epoch, replica },
      { kind: "absent" },
      { kind: "unknown" },
      { kind: "behind" },
      { kind: "elsewhere" },
      { kind: "trimmed", logStart: end },
    ] as const
  ).map((result) => ({ kind: "read-response" as const, slot, request, result })),
  { kind: "producer-snapshot", slot, epoch, at: base, state: bytes },
  { kind: "snapshot-request", slot, request },
  {
    kind: "snapshot-response",
    slot,
    request,
    isProven: false,
    isConclusive: true,
    epoch,
    at: base,
    state: bytes,
  },
  { kind: "headers-request", slot, request, from: base, limit: end },
  {
    kind: "headers-response",
    slot,
    request,
    isConclusive: true,
    isProven: false,
    next: end,
    headers: bytes,
  },
  { ...lookup, by: "timestamp", value: -31 },
  { ...lookup, by: "max-timestamp", value: 31 },
  { kind: "lookup-response", slot, request, isProven: false, isConclusive: true, batch: bytes },
  {
    kind: "lookup-response",
    slot,
    request,
    isProven: false,
    isConclusive: false,
    batch: new Uint8Array(0),
  },
  { kind: "ping", slot, request },
  { kind: "pong", slot, request, deletedStreamCount: 0, wall: 0, unreachable: new Float64Array(0) },
  ...(
    [
      { kind: "batches", from: base, bytesMax: 37 },
      { kind: "timestamp", from: base, value: -41 },
      { kind: "max-timestamp", from: base, value: 41 },
      { kind: "producers" },
      { kind: "file", from: base, bytesMax: 37 },
    ] as const
  ).map((query) => ({ kind: "chunk-request" as const, slot, request, chunk, query, ownerHash: 0 })),
  ...(["ok", "absent", "corrupt", "failed"] as const).map((status) => ({
    kind: "chunk-response" as const,
    slot,
    request,
    status,
    bytes,
  })),
  { kind: "chunk-offer", slot, chunk, bytes: 43 },
  { kind: "chunk-stored", slot, chunk, incarnation },
  { kind: "stable-request", slot, from: base, ownerHash: 0 },
  {
    kind: "stable-response",
    slot,
    highWatermark,
    range: { from: base, to: end, lastStable: end + 1, aborted },
  },
  { kind: "transaction", slot, body: bytes },
  { kind: "sizes-request", slot, request, cursor: 47 },
  { kind: "sizes-response", slot, request, cursor: 47, spareBytes: 53, sizes: bytes },
  // Add the examples of new kinds here, after those that have a released encoding.
  { kind: "due-batches", slot, request, batches: Uint8Array.of(1, 2) },
  { kind: "due-appended", slot, request, code: 6 },
  { kind: "placement-request", slot, request: 7 },
  { kind: "placement-response", slot, request: 7, isMisplaced: true },
  { kind: "end-request", slot, request: 7, uploads: true },
  { kind: "end-response", slot, request: 7, end: 2 ** 40 },
  { kind: "erasure-request", slot, request, end: 47, dueAt: 53 },
  {
    kind: "erasure-response",
    slot,
    request,
    wait: "segments",
    highWatermark: 47,
    dueAt: 53,
    isLeader: 1,
  },
  { kind: "share", slot, body: Uint8Array.of(1, 2) },
  { kind: "stored", slot, epoch, base, lastBase: end, incarnation },
  { kind: "window-probe", slot, mark: 59, incarnation },
  { kind: "window-update", slot, mark: 61, incarnation },
  {
    kind: "pong",
    slot,
    request,
    deletedStreamCount: 67,
    wall: 71,
    unreachable: Float64Array.of(0, 7),
  },
  {
    kind: "spans-request",
    slot,
    request,
    from: base,
    limit: end,
    stopTimestamp: 73,
    bytesMax: 79,
    shift: 5,
  },
  { kind: "spans-response", slot, request, next: 83, spans: Float64Array.of(1, 2, 3, 4, -1) },
  { kind: "lookup-response", slot, request, isConclusive: true, isProven: true, batch: bytes },
  { kind: "catch-up-request", slot, epoch, plannedTo: base, version: 89, incarnation },
  { kind: "catch-up-response", slot, epoch, target: end, version: 89, incarnation },
  { kind: "snapshot-sync-request", slot, request, epoch, at: base, state: bytes },
  { kind: "snapshot-sync-response", slot, request, isDurable: true },
  {
    kind: "digest-response",
    slot,
    epoch,
    from: base,
    to: end,
    digest,
    limbo: true,
    isProven: false,
    hasReadError: true,
    placementHash: 0,
  },
  { kind: "window-receipt", slot, mark: 97, incarnation, syncMs: 30 },
  { kind: "digest-request", shift: 3, placementHash: 2 ** 32, slot, epoch, from: base, to: end },
  {
    kind: "digest-response",
    slot,
    epoch,
    from: base,
    to: end,
    digest,
    limbo: false,
    isProven: true,
    hasReadError: false,
    placementHash: 2 ** 32,
  },
  { kind: "queue-request", slot, request, body: bytes },
  { kind: "delay-request", slot, request, body: bytes },
  { kind: "job-order-response", slot, request, body: bytes },
];

test("peer messages: the bytes are those of the previous release", () => {
  const hex = examples.map((message) => `${message.kind} ${encoded(message).toHex()}`);
  expect(hex.slice(0, released.length)).toEqual(released);
});

test("peer messages: every kind survives an encode and decode", () => {
  expect<unknown>(new Set(examples.map(({ kind }) => kind))).toEqual(
    new Set(Object.keys(messageTables)),
  );
  for (const message of examples) expect(decodeMessage(encoded(message), slot)).toEqual(message);
});

test("peer messages: corrupt or truncated bytes never make the decoder throw", async () => {
  const messages = fc.constantFrom(...examples);
  await fc.assert(
    fc.property(messages, fc.nat(), fc.nat({ max: 255 }), (message, position, value) => {
      const frame = encoded(message).slice();
      frame[position % frame.byteLength] = value;
      const decoded = decodeMessage(frame, slot);
      if (decoded !== null) expect(decodeMessage(encoded(decoded), slot)).toEqual(decoded);
      const truncated = frame.subarray(0, position % frame.byteLength);
      const part = decodeMessage(truncated, slot);
      if (part !== null) expect(truncated.byteLength).toBeGreaterThanOrEqual(messageHeaderBytes);
    }),
    { numRuns: 2000 },
  );
});

function exampleOf(kind: AnyMessage["kind"], changes: object = {}): Uint8Array {
  return encoded({ ...examples.find((each) => each.kind === kind), ...changes } as AnyMessage);
}

test.each([
  ...(["store", "recovery-store", "read-response", "batch-response"] as const),
  ...(["sealed", "digest-response", "lookup-request", "stable-response", "chunk-request"] as const),
])("peer messages: a %s without its last bytes or its header is rejected", (kind) => {
  for (const size of [-bytes.byteLength, messageHeaderBytes - 1])
    expect(decodeMessage(exampleOf(kind).subarray(0, size), slot)).toBeNull();
});

test.each([
  ["a negative epoch", exampleOf("store", { epoch: -1 })],
  ["a fractional offset", exampleOf("store", { base: 0.5 })],
  ["an end beyond the last offset", exampleOf("store", { base: Number.MAX_SAFE_INTEGER })],
  ["an unknown read result", exampleOf("read-response", { result: { kind: "future" } })],
  ["an unknown type", exampleOf("ping").fill(255, 0, 1)],
])("peer messages: a message with %s is rejected", (_, frame) => {
  expect(decodeMessage(frame, slot)).toBeNull();
});
