// Retries, rejects and cancels single jobs, or the jobs of one key (ADR 305).

import type { AlterJobsRequest } from "../../../proto/kafka/1071_alter_jobs.ts";
import { ErrorCode } from "../../base/error_code.ts";
import { topicId } from "../../base/ids.ts";
import { JobAction, jobsPerRequestMax } from "../../contracts/log/jobs.ts";
import { deadLetterMessageCharsMax } from "../../limits/limits.ts";
import { abbreviate } from "../../text/abbreviate.ts";
import { cancelDelayedByKey } from "../delay_listing.ts";
import { cancelDelayed, newCancelToken } from "../delays.ts";
import { checkResult } from "../endpoint.ts";
import { describeTracking } from "./job_sends.ts";
import {
  atDelayLeader,
  idBytesOf,
  type JobHost,
  type JobSelection,
  lookUpDelayedJob,
  partitionsOf,
  requireJobs,
  selectAll,
} from "./jobs.ts";
import type { QueueId } from "../queues.ts";

export type JobActionName = Exclude<keyof typeof JobAction, "clear">;

/**
 * Returns how many jobs have changed. Except in a cancel, that lacks those of an attempt whose response was
 * lost. `reason` is for the dead letters of rejected jobs, which otherwise have their last error.
 */
export async function alterJobs(
  host: JobHost,
  queue: QueueId,
  action: JobActionName,
  { reason = "", ...selection }: JobSelection & { readonly reason?: string | undefined },
): Promise<number> {
  const partitions = await partitionsOf(host, queue, selection);
  const { id, key = null, offset } = selection;
  const fields = {
    ids: id === undefined ? [] : [idBytesOf(host, id)],
    key,
    offsets: offset === undefined ? [] : [offset],
    action: JobAction[action],
    reason: abbreviate(reason, deadLetterMessageCharsMax).toWellFormed(),
  };
  let count = 0;
  let delayedFrom = -1;
  const delayedIds: Uint8Array[] = [];
  if (action === "cancel" && offset === undefined && (await host.hasDelays(queue.topic))) {
    const { isTracked, ordersDelays } = await describeTracking(host, queue);
    if (ordersDelays) delayedFrom = 0;
    // A request that fails in an untracked queue must not have canceled some of its jobs.
    else if (isTracked || id !== undefined) {
      count = await cancelDelayedJobs(host, queue, selection, delayedIds);
      if (!isTracked && count > 0) return count;
      if (count > 0) delayedIds.push(...fields.ids);
      // No job has the empty ID, so this waits for the jobs that are in flight to the queue.
      if (isTracked) await lookUpDelayedJob(host, queue.topic, "");
    }
  }
  // Without an outcome, a lookup would report an earlier job of the ID. The last ones go with the action.
  while (delayedIds.length > jobsPerRequestMax) {
    const outcomes = { delayedIds: delayedIds.splice(-jobsPerRequestMax) };
    await sendAlterJobs(host, queue, 0, { action: JobAction.cancel, ...outcomes });
  }
  for (const partition of partitions)
    for (let fromOffset = 0; fromOffset >= 0;) {
      const request = { ...fields, fromOffset, delayedFrom, delayedIds: delayedIds.splice(0) };
      const response = await sendAlterJobs(host, queue, partition, request);
      for (const each of response.counts) count += each;
      fromOffset = key === null ? -1 : response.nextOffset;
      delayedFrom = response.nextDelayedOffset;
    }
  return count;
}

export function sendAlterJobs(
  host: JobHost,
  queue: QueueId,
  partition: number,
  fields: Partial<AlterJobsRequest> & Pick<AlterJobsRequest, "action">,
) {
  const token = topicId(newCancelToken());
  const request = {
    ...selectAll(queue, partition),
    token,
    reason: "",
    delayedIds: [],
    delayedFrom: -1,
    ...fields,
  };
  return host.atLeader({ ...queue, partition }, async (node) => {
    const response = await requireJobs(node).call("AlterJobs", request);
    // That is how a node rejects an action that it does not know.
    if (request.action === JobAction.clear && response.errorCode === ErrorCode.INVALID_REQUEST) {
      const message = `the leader of ${queue.topic}/${partition} cannot clear a queue; upgrade every node to Pyralog 0.11.0 or later`;
      throw node.errorOf(response.errorCode, "", message);
    }
    return checkResult(node, response, `queue ${queue.topic}`);
  });
}

/** For a queue that does not order its delays. It comes first, because a job moves from the delay topic to the queue and never back. */
function cancelDelayedJobs(
  host: JobHost,
  { topic }: QueueId,
  { id = "", key }: JobSelection,
  idsOfKey: Uint8Array[],
) {
  const token = newCancelToken();
  return atDelayLeader(host, topic, async (node) =>
    key === undefined
      ? Number((await cancelDelayed(node, topic, [id], token))[0] === true)
      : cancelDelayedByKey(node, topic, key, { ids: idsOfKey }),
  );
}
