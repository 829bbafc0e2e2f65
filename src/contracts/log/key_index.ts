// The index of a partition's keys, as the metadata describes it (ADR 281).
//
//   log start                                              high watermark
//       | run                  | run      | run | run | tail |
//
// A run is an immutable file with the digest and the offset of every keyed record that its range had when
// the leader read it. It is placed, copied and deleted like a chunk. The tail is only in the leader's memory.
//
// Invariants: runs are in offset order and do not overlap; a run ends at a committed offset, and goes if
// that offset is reused; an entry is only a hint, so retention and compaction never invalidate a run.

import type { ChunkId } from "../host/chunk_tasks.ts";

export interface KeyRun extends ChunkId {
  /** The run is valid for [start, end). Its file can have entries below `start`. */
  readonly start: number;
  readonly end: number;
  /** The number of entries in the file, and its size. */
  readonly count: number;
  readonly bytes: number;
  /** How far the log had been compacted when the leader read the oldest part of the run. */
  readonly cleanedTo: number;
  /** The prefix's `expiredTo` at that time, or -1 if it was not recorded. */
  readonly expiredTo: number;
}

export interface KeyIndex {
  /** Increases with each commit. No run that was named before it can be added afterward. */
  readonly version: ChunkId;
  readonly runs: readonly KeyRun[];
}

export const emptyKeyIndex: KeyIndex = { version: { epoch: 0, sequence: 0 }, runs: [] };

/** A run consists of whole pages. */
export const runPageBytes = 4096;
/** An entry stores its offset in 32 bits, relative to the start of its run. */
export const runOffsetsMax = 2 ** 32;

/** Runs and chunks share a directory and their messages, so the ID tells them apart. */
const runSequenceMin = 2 ** 40;

export function isRunId({ sequence }: ChunkId): boolean {
  return sequence >= runSequenceMin;
}

export function toRunId({ epoch, sequence }: ChunkId): ChunkId {
  return { epoch, sequence: runSequenceMin + sequence };
}
