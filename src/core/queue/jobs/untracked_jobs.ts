// Rejects the jobs whose sender has relied on a tracked queue that the topic no longer has (ADR 327).

import { viewOf } from "../../../base/arrays.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { batchRecordsCount } from "../../../wire/batch.ts";
import { type ClusterImage, orderingGroupsOf } from "../../metadata/metadata.ts";
import type { AppendRejection, ClientAppend } from "../../partition/partition.ts";

export function rejectUntrackedJobs(
  image: ClusterImage,
  { topic, batch, extras }: ClientAppend,
): AppendRejection | null {
  if (extras === null || extras.trackedJobs.length === 0) return null;
  const name = topic.delayTarget ?? topic.name;
  const groups = new Set(orderingGroupsOf(image, image.topicByName(name)));
  const count = batchRecordsCount(viewOf(batch), 0);
  const recordErrors = [];
  let at = 0;
  for (const { groupId, from, to } of extras.trackedJobs) {
    if (groups.has(groupId)) continue;
    for (at = Math.max(at, from); at < Math.min(to, count); at += 1)
      recordErrors.push({ batchIndex: at, message: null });
  }
  if (recordErrors.length === 0) return null;
  const message = `topic ${name} does not have the tracked queue that the job needs; declare the queue`;
  return { code: ErrorCode.GROUP_ID_NOT_FOUND, message, recordErrors, needsLeadership: true };
}
