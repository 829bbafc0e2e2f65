// The result of one pass over a record batch. The Zig batch check and its TypeScript equivalent in
// `wire/batch.ts` produce it, and produce validation reads it. A summary is `summaryStride` numbers
// in a Float64Array, so the summaries of a whole request need no allocation.

/** Numbers per batch. */
export const summaryStride = 16;

/** Index of each field within a summary. */
export const BatchSummary = {
  /** Bits of `BatchError`, or 0. After a size, magic or CRC error the other fields may be unset. */
  errors: 0,
  /** Size of the whole batch according to its length field. */
  bytes: 1,
  /** Bits of `Attribute`, as an unsigned number. */
  attributes: 2,
  lastOffsetDelta: 3,
  baseTimestamp: 4,
  maxTimestamp: 5,
  producerId: 6,
  producerEpoch: 7,
  baseSequence: 8,
  recordsCount: 9,
  /** Range of the record timestamps, ignoring -1 (no timestamp). Both are -1 if there is none. */
  lowestTimestamp: 10,
  highestTimestamp: 11,
  /** Index of the first record without a key, or -1. */
  firstWithoutKey: 12,
  partitionLeaderEpoch: 13,
  baseOffset: 14,
  /** Index of the first malformed record; -1 = none. */
  firstBadRecord: 15,
} as const;

/** Bits of `BatchSummary.errors`. */
export const BatchError = {
  /** Fewer than 61 bytes, or a length field that is below 49 or reaches past the end. */
  size: 1,
  magic: 2,
  crc: 4,
  /** More bytes follow the batch. */
  severalBatches: 8,
  /**
   * A record is malformed, the records do not fill the batch exactly, their count is not
   * `recordsCount`, or their offset deltas are not 0, 1, 2 and so on. A compressed batch gets this
   * bit, and its record fields, only after decompression.
   */
  records: 16,
  /** The magnitude of a timestamp, the producer id or the base offset is 2^53 or more. */
  unsafeInt64: 32,
} as const;

/** Bits of a batch's attributes. */
export const Attribute = {
  codecMask: 7,
  logAppendTime: 8,
  transactional: 16,
  control: 32,
  deleteHorizon: 64,
  /** Pyralog's own: its one record is a dead job's copy for one queue (wire/redriven_jobs.ts). */
  redriven: 0x2000,
  /** Pyralog's own: each record erases the earlier records of its key (wire/erasure_markers.ts). */
  erases: 0x4000,
} as const;

/** Values of the `Attribute.codecMask` bits. 5 to 7 are unassigned. */
export const Codec = { none: 0, gzip: 1, snappy: 2, lz4: 3, zstd: 4 } as const;

/** Why a produced batch is rejected, as fields of the Produce response. */
export interface BatchRejection {
  /** A key belongs in another partition. */
  readonly isMisplaced?: boolean;
  readonly code: number;
  readonly message: string;
  readonly recordErrors?: readonly { readonly batchIndex: number; readonly message: string }[];
}

/** The summaries of a request that has no batches, or has not been validated yet. */
export const noSummaries = new Float64Array(0);

/** The keys of a batch (wire/record_keys.ts), with one element per record. */
export interface KeyDigests {
  readonly digests: Float64Array;
  /** From the batch's header, so those of a produced batch start at 0. */
  readonly offsets: Float64Array;
}

/** What `KeyDigests` has for each key: `digestOfKey`, or the hash that selects its partition. */
export type KeyHashKind = "digest" | "murmur2";
