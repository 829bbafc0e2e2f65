// The conditions of a produced batch: it is appended only if none of their keys has changed (ADR 237).

import type { ProduceRequest } from "../../../../proto/kafka/00_produce.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Slot } from "../../../base/ids.ts";
import { describeUnkeyed } from "../../../contracts/operations/keys.ts";
import type { Topic } from "../../metadata/metadata.ts";
import type { Broker } from "../broker.ts";
import type { PartitionResult } from "./pending_produce.ts";

/** What a batch for a keyed topic, or with conditions, carries to its append. */
export interface BatchKeys {
  readonly conditions: ProduceRequest["conditions"];
  /** Of a compressed batch. */
  readonly digests: Float64Array | undefined;
}

interface Failure {
  readonly code: number;
  readonly message: string;
  readonly recordErrors: PartitionResult["recordErrors"];
  /** Whether another leader could decide otherwise, and so could have stored an earlier attempt. */
  readonly needsLeadership: boolean;
}

const undecidedMessage = "the leader is still checking the version of the key";

/**
 * Returns null if every condition holds. Otherwise `recordErrors` names the conflicts, with
 * OFFSET_OUT_OF_RANGE, or if there are none, the undecided conditions, with OFFSET_NOT_AVAILABLE.
 */
export function checkConditions(
  { partitions }: Broker,
  topic: Topic,
  slot: Slot,
  { conditions }: BatchKeys,
  owner: string,
): Failure | null {
  if (conditions.length === 0) return null;
  if (!topic.isKeyed) {
    const message = describeUnkeyed(topic.name);
    return { code: ErrorCode.INVALID_CONFIG, message, recordErrors: [], needsLeadership: true };
  }
  const conflicts: { batchIndex: number; message: string }[] = [];
  const undecided: { batchIndex: number; message: null }[] = [];
  let needsLeadership = false;
  for (const { batchIndex, version } of conditions) {
    const verdict = partitions.keys.check(slot, version, owner);
    if (verdict.kind === "undecided") undecided.push({ batchIndex, message: null });
    else if (verdict.kind === "changed")
      conflicts.push({
        batchIndex,
        message: `the key has a newer record at offset ${verdict.offset}`,
      });
    else if (verdict.kind === "lost") conflicts.push({ batchIndex, message: verdict.reason });
    needsLeadership ||= verdict.kind === "lost";
  }
  const message = conflicts[0]?.message;
  if (message !== undefined)
    return {
      code: ErrorCode.OFFSET_OUT_OF_RANGE,
      message,
      recordErrors: conflicts,
      needsLeadership,
    };
  if (undecided.length === 0) return null;
  const code = ErrorCode.OFFSET_NOT_AVAILABLE;
  return { code, message: undecidedMessage, recordErrors: undecided, needsLeadership };
}
