// The messages that partition features send to other nodes, and the codec for these and for those of
// the replication protocol. Every header has these fields, and the cells of `peer_fields.ts`:
//
//    0 type u8    4 partition u32    8 topic ID, 16 bytes    64 checksum i32

import type { Effects } from "../../../contracts/host/node_contract.ts";
import { f64At, noBytes, viewOf } from "../../../base/arrays.ts";
import { assert } from "../../../base/assert.ts";
import type { Slot } from "../../../base/ids.ts";
import type { ChunkId } from "../../../contracts/host/chunk_tasks.ts";
import { spanStride } from "../../../contracts/log/spans.ts";
import {
  countAt,
  epochAt,
  type Field,
  flag,
  type Frame,
  type MessagesOf,
  isProven,
  mapped,
  numberAt,
  numbers,
  offsetAt,
  oneOf,
  payload,
  request,
  struct,
  triples,
  union,
} from "../../../contracts/peer_fields.ts";
import { type PeerMessage, replicationTables } from "../../replication/replication.ts";
import type { StableRange } from "../transactions/transaction_index.ts";

export const messageHeaderBytes = 68;
/** A record batch's own CRC-32C covers it from this position on. */
export const batchCrcStart = 21;
/** Positions of the header fields that `PeerChannel` writes and reads. */
export const envelope = { partition: 4, topicId: 8, ownedSince: 48, checksum: 64 } as const;

/** A payload of one integer. Unlike a header cell, it can hold a negative timestamp. */
function integer(min: number): Field<number> {
  const isValid = (value: number): boolean => Number.isSafeInteger(value) && value >= min;
  return mapped(
    numbers((values) => values.length === 1 && values.every(isValid)),
    (value) => Float64Array.of(value),
    (values) => f64At(values, 0),
  );
}

const encoder = new TextEncoder();

/** Names an owner in a lookup-request, chunk-request, stable-request or transaction record. */
export function hashOwner(effects: Pick<Effects, "crc32c">, owner: string): number {
  const bytes = encoder.encode(owner);
  return effects.crc32c(bytes, 0, bytes.byteLength);
}

const timestamp = integer(Number.MIN_SAFE_INTEGER);
const range = { from: offsetAt(32), limit: offsetAt(40) };
/** The producer state after all batches below `at`, written by the leader of `epoch`. */
const snapshot = { epoch: epochAt(24), at: offsetAt(32), state: payload };
const chunk: Field<ChunkId> = struct({ epoch: epochAt(24), sequence: numberAt(40) });
const keyQuery = {
  countMax: numberAt(32),
  probes: numbers(
    (values) =>
      values.length % 2 === 0 && values.every((each) => Number.isSafeInteger(each) && each >= 0),
  ),
};
const chunkQuery = union({
  batches: { from: numberAt(32), bytesMax: integer(0) },
  timestamp: { from: numberAt(32), value: timestamp },
  "max-timestamp": { from: numberAt(32), value: timestamp },
  producers: {},
  file: { from: numberAt(32), bytesMax: integer(0) },
  "keys-from": keyQuery,
  "keys-before": keyQuery,
  entries: { from: numberAt(32), bytesMax: integer(0) },
});

/** One triple for the range, then one for each aborted transaction. */
const stableRange = mapped<StableRange, Float64Array>(
  triples,
  ({ from, to, lastStable, aborted }) => {
    const entries = aborted.flatMap((each) => [each.producerId, each.firstOffset, each.lastOffset]);
    return Float64Array.from([from, to, lastStable, ...entries]);
  },
  (values) => {
    if (values.length === 0) return undefined;
    const at = (i: number): number => f64At(values, i);
    const aborted = [];
    for (let i = 3; i < values.length; i += 3)
      aborted.push({ producerId: at(i), firstOffset: at(i + 1), lastOffset: at(i + 2) });
    return { from: at(0), to: at(1), lastStable: at(2), aborted };
  },
);

export const messageTables = {
  ...replicationTables,

  // producer_loader.ts
  "producer-snapshot": { type: 17, fields: snapshot },
  /** Requests the newest producer snapshot. */
  "snapshot-request": { type: 18, fields: { request } },
  /** `at` is 0 if there is none. Unless `isConclusive`, the member may have lost a newer one. */
  "snapshot-response": { type: 19, fields: { request, isConclusive: flag, isProven, ...snapshot } },
  /** Requests the headers of the batches with base offsets in [from, limit). */
  "headers-request": { type: 20, fields: { request, ...range } },
  /** One page, as in `HeadersOutcome`. The next starts at `next`, which is 0 after an I/O error. */
  "headers-response": {
    type: 21,
    fields: { request, isConclusive: flag, isProven, next: offsetAt(32), headers: payload },
  },

  // trim_barrier.ts
  /** Like `producer-snapshot`, but the replica responds once it has synced the snapshot. */
  "snapshot-sync-request": { type: 50, fields: { request, ...snapshot } },
  /** `isDurable` is false if the disk is full. */
  "snapshot-sync-response": { type: 51, fields: { request, isDurable: flag } },

  // time_lookups.ts
  /** `ownerHash` lets the replica serve clients in round robin. */
  "lookup-request": {
    type: 22,
    fields: {
      request,
      by: oneOf("timestamp", "max-timestamp"),
      value: timestamp,
      ownerHash: countAt(48),
      ...range,
    },
  },
  /** `batch` is decompressed, or empty if nothing matches. */
  "lookup-response": {
    type: 23,
    fields: { request, isConclusive: flag, isProven, batch: payload },
  },

  // broker/leader_probes.ts
  ping: { type: 24, fields: { request } },
  /** `wall` is the sender's clock in Unix ms. */
  pong: {
    type: 25,
    fields: {
      request,
      deletedStreamCount: countAt(48),
      wall: numberAt(32),
      /** The online nodes that the sender cannot reach. */
      unreachable: numbers((ids) =>
        ids.every((id) => Number.isInteger(id) && id >= 0 && id < 2 ** 31),
      ),
    },
  },

  // compaction
  /** `ownerHash` is as in a lookup-request, and 0 unless the query is a client's lookup. */
  "chunk-request": {
    type: 26,
    fields: { request, chunk, query: chunkQuery, ownerHash: countAt(48) },
  },
  "chunk-response": {
    type: 27,
    fields: { request, status: oneOf("ok", "absent", "corrupt", "failed"), bytes: payload },
  },
  /** Leader to replica: pull this uncommitted file of `bytes` from the sender. */
  "chunk-offer": { type: 28, fields: { chunk, bytes: numberAt(56) } },
  /** Acknowledges `chunk-offer`: the file is verified and synced. */
  "chunk-stored": { type: 29, fields: { chunk, incarnation: numberAt(56) } },

  // transactions/follower_ranges.ts
  /** `ownerHash` lets the leader share its abort scans among clients. */
  "stable-request": { type: 30, fields: { from: offsetAt(32), ownerHash: countAt(48) } },
  "stable-response": { type: 31, fields: { highWatermark: offsetAt(40), range: stableRange } },

  /** To or from the transaction coordinator of `slot`; see proto/records/transaction_messages.ts. */
  transaction: { type: 32, fields: { body: payload } },

  // replica_sizes.ts. `slot` is any partition that both nodes know.
  "sizes-request": { type: 33, fields: { request, cursor: numberAt(32) } },
  /** `cursor` is 0 after the last page. */
  "sizes-response": {
    type: 34,
    fields: { request, cursor: numberAt(32), spareBytes: numberAt(40), sizes: payload },
  },

  /** See proto/records/share_messages.ts. */
  share: { type: 35, fields: { body: payload } },

  // retention/span_reads.ts: a `SpanQuery` and its `SpanPage`.
  "spans-request": {
    type: 40,
    fields: {
      request,
      ...range,
      stopTimestamp: integer(0),
      bytesMax: countAt(48),
      shift: countAt(52),
    },
  },
  "spans-response": {
    type: 41,
    fields: {
      request,
      next: numberAt(32),
      spans: numbers(({ length }) => length % spanStride === 0),
    },
  },

  // Type 42 is a frame of several messages (row_frames.ts).

  // keys/key_placement.ts.
  "placement-request": { type: 80, fields: { request } },
  /** Whether the partition's recent records have a key that murmur2 puts elsewhere. */
  "placement-response": { type: 81, fields: { request, isMisplaced: flag } },
  /** These two need feature level 11. `end` is the high watermark, or -1 if the partition is not open. */
  "end-request": { type: 96, fields: { request, uploads: flag } },
  "end-response": { type: 97, fields: { request, end: integer(-1) } },

  // erasure/replica_checks.ts. `dueAt` is Unix ms.
  "erasure-request": { type: 82, fields: { request, end: numberAt(32), dueAt: numberAt(40) } },
  /** `isLeader` is 1 if the partition is open on the sender, and `highWatermark` is then its own. */
  "erasure-response": {
    type: 83,
    fields: {
      request,
      wait: oneOf("nothing", "metadata", "deletion", "segments", "recovery"),
      highWatermark: numberAt(32),
      dueAt: numberAt(40),
      isLeader: countAt(52),
    },
  },

  /** From the leader of a delay partition to that of its target. */
  "due-batches": { type: 60, fields: { request, batches: payload } },
  "due-appended": { type: 61, fields: { request, code: integer(-1) } },

  // job_order_requests.ts: to the leader of a tracked queue, to that of its delay topic, and back.
  "queue-request": { type: 62, fields: { request, body: payload } },
  "delay-request": { type: 63, fields: { request, body: payload } },
  "job-order-response": { type: 64, fields: { request, body: payload } },
};

type Tables = typeof messageTables;
export type MessageOf<Kind extends keyof Tables> = MessagesOf<Tables, Kind>;
export type AnyMessage = MessagesOf<Tables>;

/**
 * The sender's metadata may be older or newer than the recipient's. Other kinds than these are dropped
 * unless the recipient stores the partition. A member buffers early batches and high watermarks.
 */
export const kindsWithoutReplica: ReadonlySet<string> = new Set<keyof Tables>([
  ...([
    "store",
    "release",
    "window-probe",
    "window-update",
    "window-receipt",
    "ping",
    "pong",
    "transaction",
    "share",
    "sizes-request",
    "sizes-response",
    "placement-request",
    "placement-response",
    "end-request",
    "end-response",
    "erasure-request",
    "erasure-response",
    "due-batches",
    "due-appended",
    "queue-request",
    "delay-request",
    "job-order-response",
  ] as const),
  ...(["chunk-request", "chunk-response", "chunk-offer", "chunk-stored"] as const),
]);

/**
 * Whether the recipient may conclude that the sender never stored a batch. Only these messages have
 * `envelope.ownedSince`; see `striping/unowned_batches.ts`.
 */
export function canProveAbsence(message: AnyMessage): boolean {
  const { kind } = message;
  if (kind === "read-response") return message.result.kind !== "present";
  return (
    kind === "digest-response" ||
    kind === "headers-response" ||
    kind === "lookup-response" ||
    kind === "spans-response"
  );
}

export function isReplicationMessage(message: AnyMessage): message is PeerMessage {
  return message.kind in replicationTables;
}

const codecs = Object.entries(messageTables).map(([kind, { type, fields }]) => {
  const body: Field<object> = struct(fields);
  return { kind, type, body };
});
const byKind = new Map(codecs.map((codec) => [codec.kind, codec]));
const byType = new Map(codecs.map((codec) => [codec.type, codec]));
assert(byType.size === codecs.length, "each kind of message has its own type");

/** Writes the header except for the `envelope` fields, and returns the payload without copying it. */
export function encodeMessage(message: AnyMessage, header: DataView): Uint8Array {
  const codec = byKind.get(message.kind);
  assert(codec !== undefined, "a message has a table");
  header.setUint32(0, codec.type, true);
  for (let at = 24; at < envelope.checksum; at += 8) header.setFloat64(at, 0, true);
  const frame = { header, payload: noBytes };
  codec.body.write(frame, message);
  return frame.payload;
}

/** Returns null for a malformed message. The payload is a view of `bytes`. */
export function decodeMessage(bytes: Uint8Array, slot: Slot): AnyMessage | null {
  if (bytes.byteLength < messageHeaderBytes) return null;
  return decodeFrame({ header: viewOf(bytes), payload: bytes.subarray(messageHeaderBytes) }, slot);
}

/** Like `decodeMessage`. The result does not refer to the frame's header. */
export function decodeFrame(frame: Frame, slot: Slot): AnyMessage | null {
  const codec = byType.get(frame.header.getUint8(0));
  const fields = codec?.body.read(frame);
  if (codec === undefined || fields === undefined) return null;
  const message = fields as { kind: string; slot: Slot }; // proof: both are set below
  message.kind = codec.kind;
  message.slot = slot;
  return message as AnyMessage; // proof: read by the table of its kind
}
