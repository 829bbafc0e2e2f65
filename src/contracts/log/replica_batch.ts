// A record batch as replication sees it: opaque bytes with their offsets and checksum.

import type { Offset } from "../../base/ids.ts";

/**
 * A read response may hold several consecutive batches. Then `count` covers all of them, and
 * `checksum` is that of the first.
 */
export interface ReplicaBatch {
  readonly base: Offset;
  readonly count: number;
  /** The CRC-32C from the batch header. */
  readonly checksum: number;
  readonly batch: Uint8Array;
}

/** After corruption or an I/O error the batch may exist, so neither counts as "absent". */
export type BatchOutcome =
  | { readonly kind: "ok"; readonly replica: ReplicaBatch }
  | { readonly kind: "absent" | "corrupt" | "failed" };

/** A "fetch" serves another node's `read` message, and fails if it waits too long for the disk. */
export type ReadPurpose = "fetch" | "repair";
