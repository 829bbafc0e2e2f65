// A batch as it travels between nodes and lies in their stores: opaque bytes, and what is said beside
// them.

import type { Offset } from "./ids.ts";

/**
 * What answers a reader may be several batches that follow each other: `count` is that of all their
 * offsets, `checksum` that of the first.
 */
export interface BatchCopy {
  readonly base: Offset;
  readonly count: number;
  /** CRC-32C of the batch: equal batches have equal ones. */
  readonly checksum: number;
  readonly batch: Uint8Array;
}

/** `damaged`, `failed`: the copy may be there. Neither is ever "absent". */
export type CopyOutcome =
  | { readonly kind: "ok"; readonly copy: BatchCopy }
  | { readonly kind: "absent" | "damaged" | "failed" };
