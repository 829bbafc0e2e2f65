// A receipt names one delivery of a record from a share group, and acknowledges it through any node. It
// grants nothing: the caller still needs Read on the group and the topic (ADR 92).
//
// The records of one fetch have one holder, so their concurrent acknowledgments share a request (ADR 310).
// The leader applies all of those or none. If it rejects them, each is sent again alone.

import type { ShareAcknowledgeRequest } from "../../../../proto/kafka/79_share_acknowledge.ts";
import { elementAt } from "../../../base/arrays.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { offset, partitionIndex, type TopicId, topicId } from "../../../base/ids.ts";
import { PostponeScope } from "../../../contracts/log/jobs.ts";
import { AcknowledgeType, ShareSessionEpoch } from "../../../contracts/log/share.ts";
import { checkResult } from "../../../admin/admin.ts";
import { deadLetterMessageCharsMax } from "../../../limits/limits.ts";
import { abbreviate } from "../../../text/abbreviate.ts";
import { Problem } from "../problems.ts";
import { isRetriableCode } from "../router.ts";
import type { Session } from "../session.ts";
import { commonSession, type Member, TurnGroups } from "./turn_groups.ts";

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

type Batch =
  ShareAcknowledgeRequest["topics"][number]["partitions"][number]["acknowledgementBatches"][number];

interface Acknowledgment extends Member {
  readonly group: string;
  readonly holding: Holding;
  readonly batches: readonly Batch[];
  readonly outcome: PromiseWithResolvers<Awaited<ReturnType<typeof request>>>;
}

const groups = new TurnGroups<Acknowledgment>(send);

/** Acknowledges distinct offsets of one partition. Returns the error and the group's lock duration. */
export function acknowledgeOffsets(
  session: Session,
  group: string,
  holding: Holding,
  offsets: readonly (readonly [at: number, type: number])[],
  details: Partial<Details> = {},
) {
  const batches = offsets.map(([at, type]) => ({
    firstOffset: offset(at),
    lastOffset: offset(at),
    acknowledgeTypes: [type],
    ...noDetails,
    ...details,
  }));
  const outcome: Acknowledgment["outcome"] = Promise.withResolvers();
  groups.add({ session, key: receiptPrefix(holding) + group, group, holding, batches, outcome });
  return outcome.promise;
}

async function send(members: readonly Acknowledgment[]): Promise<void> {
  const { group, holding } = elementAt(members, 0);
  const batches = members.flatMap((member) => member.batches);
  const result = request(
    commonSession(members, "every"),
    group,
    holding,
    batches.sort((a, b) => a.firstOffset - b.firstOffset),
  );
  // The router has already waited for a leader, so a further attempt would only delay that error.
  const isCommon = await result.then(
    ({ result: { errorCode = -1 } = {} }) =>
      errorCode === ErrorCode.NONE || isRetriableCode(errorCode, false),
    (error: unknown) => error instanceof Problem && error.slug === "not-leader",
  );
  if (members.length > 1 && !isCommon) return groups.sendInGroups(members, 1);
  for (const { outcome } of members) outcome.resolve(result);
}

async function request(
  session: Session,
  group: string,
  { holder, topicId: id, partition }: Holding,
  acknowledgementBatches: readonly Batch[],
) {
  const response = await session.request("ShareAcknowledge", {
    groupId: group,
    memberId: holder,
    shareSessionEpoch: ShareSessionEpoch.sessionless,
    isRenewAck: acknowledgementBatches.some(
      ({ acknowledgeTypes }) => acknowledgeTypes[0] === AcknowledgeType.renew,
    ),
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
      const offsets = [...new Set(own.map(offsetOf))];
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
