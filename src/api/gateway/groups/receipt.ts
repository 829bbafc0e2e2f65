// A receipt names one delivery of a record from a share group, and acknowledges it through any node. It
// grants nothing: the caller still needs Read on the group and the topic (ADR 92).

import { ErrorCode } from "../../../base/error_code.ts";
import { offset, partitionIndex, type TopicId, topicId } from "../../../base/ids.ts";
import { PostponeScope } from "../../../contracts/log/jobs.ts";
import { AcknowledgeType, ShareSessionEpoch } from "../../../contracts/log/share.ts";
import { checkResult } from "../../../admin/admin.ts";
import { deadLetterMessageCharsMax } from "../../../limits/limits.ts";
import { abbreviate } from "../../../text/abbreviate.ts";
import { Problem } from "../problems.ts";
import type { Session } from "../session.ts";

/** The extensions of an acknowledgment. See ShareAcknowledge. */
export interface Details {
  readonly failure: string;
  readonly delayMs: number;
  readonly postponeScope: number;
  readonly result: Uint8Array | null;
  readonly progress: Uint8Array | null;
}

/** The member ID that acquired a record, and the record's partition. */
export interface Holding {
  readonly holder: string;
  readonly topicId: TopicId;
  readonly partition: number;
}

/** The record's offset completes it to a receipt. */
export function receiptPrefix({ holder, topicId: id, partition }: Holding): string {
  return `${holder}.${id}.${partition}.`;
}

export const receiptPattern = "^[0-9a-f]{16}\\.[\\w-]{21}[AQgw]\\.\\d{1,9}\\.\\d{1,15}$";

const noDetails: Details = {
  failure: "",
  delayMs: -1,
  postponeScope: PostponeScope.job,
  result: null,
  progress: null,
};

/** Acknowledges ascending offsets of one partition. Returns the error and the group's lock duration. */
export async function acknowledgeOffsets(
  session: Session,
  group: string,
  { holder, topicId: id, partition }: Holding,
  offsets: readonly (readonly [at: number, type: number])[],
  details: Partial<Details> = {},
) {
  const acknowledgementBatches = offsets.map(([at, type]) => ({
    firstOffset: offset(at),
    lastOffset: offset(at),
    acknowledgeTypes: [type],
    ...noDetails,
    ...details,
  }));
  const response = await session.request("ShareAcknowledge", {
    groupId: group,
    memberId: holder,
    shareSessionEpoch: ShareSessionEpoch.sessionless,
    isRenewAck: offsets.some(([, type]) => type === AcknowledgeType.renew),
    topics: [
      {
        topicId: id,
        partitions: [{ partitionIndex: partitionIndex(partition), acknowledgementBatches }],
      },
    ],
  });
  const { responses, acquisitionLockTimeoutMs } = checkResult(session, response, `group ${group}`);
  return { result: responses[0]?.partitions[0], lockMs: acquisitionLockTimeoutMs };
}

/**
 * Applies one type to receipts that match `receiptPattern`, and returns the group's lock duration in ms.
 * `reason` is for their dead letters.
 * Throws `lock-lost` with the receipts that failed; the others have taken effect.
 */
export async function acknowledgeReceipts(
  session: Session,
  group: string,
  receipts: readonly string[],
  type: number,
  { reason = "", ...details }: Partial<Details> & { readonly reason?: string } = {},
): Promise<number> {
  const failure = abbreviate(reason, deadLetterMessageCharsMax).toWellFormed();
  const offsetOf = (receipt: string): number => Number(receipt.slice(receipt.lastIndexOf(".") + 1));
  const byPrefix = Map.groupBy(receipts, (each) => each.slice(0, each.lastIndexOf(".")));
  const outcomes = await Promise.all(
    Array.from(byPrefix, async ([prefix, own]) => {
      const [holder = "", id = "", partition] = prefix.split(".");
      const holding = { holder, topicId: topicId(id), partition: Number(partition) };
      const offsets = [...new Set(own.map(offsetOf))].sort((a, b) => a - b);
      const { result, lockMs } = await acknowledgeOffsets(
        session,
        group,
        holding,
        offsets.map((at) => [at, type]),
        { ...details, failure },
      );
      if (result?.errorCode === ErrorCode.INVALID_RECORD_STATE) return { lost: own, lockMs };
      checkResult(session, result, `group ${group}`);
      return { lost: [], lockMs };
    }),
  );
  const lost = outcomes.flatMap((each) => each.lost);
  if (lost.length === 0) return Math.min(...outcomes.map(({ lockMs }) => lockMs));
  throw new Problem(
    "lock-lost",
    `${lost.length} of ${receipts.length} receipts are no longer valid, so their records may be delivered again. Renew a lock before it expires.`,
    { kafkaCode: ErrorCode.INVALID_RECORD_STATE, receipts: lost },
  );
}
