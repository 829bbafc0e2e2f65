// AlterJobs (1071), v0, a Pyralog extension: retries, rejects, cancels or clears jobs of a queue's partition. The
// partition's leader serves it. Success means that the changes are stored.
//
// Errors: those of DescribeJobs. After any of them, some jobs may have changed.

import type {
  AlterJobsRequest as Request,
  AlterJobsResponse as Response,
} from "../../../../proto/kafka/1071_alter_jobs.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { noTopicId } from "../../../base/ids.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { validateDelayId } from "../../../contracts/log/delays.ts";
import { JobAction, jobsPerRequestMax } from "../../../contracts/log/jobs.ts";
import { alterJobs as alter } from "../../queue/queue.ts";
import { type Broker, defineHandler } from "../broker.ts";
import { withOwnBytes } from "./job_requests.ts";
import { checkGroupId, groupErrorOf } from "./share_requests.ts";

const blank: Response = {
  errorCode: ErrorCode.NONE,
  errorMessage: null,
  counts: [],
  nextOffset: -1,
  nextDelayedOffset: -1,
};

function handle(broker: Broker, call: Call<Request, Response>): void {
  const delayedIds = call.request.delayedIds.map((id) => new Uint8Array(id));
  const request = { ...withOwnBytes(call.request), delayedIds };
  // The audit log reads the IDs with the response.
  Object.assign(call.request, { ids: request.ids });
  const { groupId, ids, offsets, key, action, token, delayedFrom } = request;
  const reply = (fields: Partial<Response>): void => broker.reply(call, { ...blank, ...fields });
  const invalid = (errorMessage: string) =>
    reply({ errorCode: ErrorCode.INVALID_REQUEST, errorMessage });
  const code = checkGroupId(groupId);
  if (code !== ErrorCode.NONE) return reply(groupErrorOf(groupId, code));
  if (!Object.values<number>(JobAction).includes(action))
    return invalid(`action ${action} is unknown`);
  const count = ids.length + offsets.length;
  const clearsTo = action === JobAction.clear ? Math.max(0, request.fromOffset) : undefined;
  if (clearsTo !== undefined) {
    if (key !== null || count + delayedIds.length > 0) return invalid("a clear selects no jobs");
  } else if (key === null ? count + delayedIds.length === 0 : count > 0)
    return invalid("select jobs either by IDs and offsets, or by a key");
  if (delayedIds.length > jobsPerRequestMax)
    return invalid(`a request may name up to ${jobsPerRequestMax} delayed jobs`);
  if (delayedFrom >= 0) {
    if (action !== JobAction.cancel || offsets.length > 0 || token === noTopicId)
      return invalid("only a cancel by IDs or by key, with a token, applies to delayed jobs");
    const problem = key === null && ids.length === 0 ? "give an ID or a key" : null;
    const error = problem ?? ids.map(validateDelayId).find((each) => each !== null) ?? null;
    if (error !== null) return invalid(error);
  }
  broker.shares.jobs.serve(
    call,
    { ...request, clearsTo, needsTracking: ids.length > 0 || action === JobAction.cancel },
    (queue) => alter(queue, request),
    (result) => reply(result ?? { counts: Array.from({ length: count || 1 }, () => 0) }),
  );
}

export const alterJobs = defineHandler<Request, Response>("AlterJobs", handle);
