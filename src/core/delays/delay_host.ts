// What the parts of this folder need from the broker.

import { ErrorCode } from "../../base/error_code.ts";
import type { Slot } from "../../base/ids.ts";
import type { Random } from "../../base/random.ts";
import type { Environment, Partitions } from "../partition/partition.ts";

export interface DelayHost extends Environment {
  readonly partitions: Partitions;
  readonly random: Random;
}

/** Calls `done` with NONE once all that the open partition has now is committed. */
export function whenEndCommitted(
  { partitions }: DelayHost,
  slot: Slot,
  done: (code: number) => void,
): void {
  const end = partitions.endOf(slot);
  if (end <= partitions.highWatermarkOf(slot)) return done(ErrorCode.NONE);
  partitions.whenCommitted(slot, end, {
    committed: () => done(ErrorCode.NONE),
    failed: () => done(ErrorCode.NOT_LEADER_OR_FOLLOWER),
  });
}
