// DescribeJobs (1070), v0 and v1, a Pyralog extension: looks up or lists the jobs of a queue's partition. The
// partition's leader serves it, and core/queue/jobs has the steps.
//
// Errors: INVALID_GROUP_ID, GROUP_ID_NOT_FOUND (a group of another type), UNKNOWN_TOPIC_OR_PARTITION,
// NOT_LEADER_OR_FOLLOWER, INVALID_REQUEST (IDs without tracking, or too many jobs), INVALID_CONFIG (tracking
// with several partitions), POLICY_VIOLATION (a mirror, or more jobs than fit in memory),
// REQUEST_TIMED_OUT (the scan is behind, or the results topic is unavailable), KAFKA_STORAGE_ERROR, CORRUPT_MESSAGE.

import type {
  DescribeJobsRequest as Request,
  DescribeJobsResponse as Response,
} from "../../../../proto/kafka/1070_describe_jobs.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { describeJobs as describe, unknownJob } from "../../queue/queue.ts";
import { type Broker, defineHandler } from "../broker.ts";
import { withOwnBytes } from "./job_requests.ts";
import { checkGroupId, groupErrorOf } from "./share_requests.ts";

/** The first version whose lookups report delayed jobs. */
const delayedSince = 1;

function handle(broker: Broker, call: Call<Request, Response>): void {
  const request = withOwnBytes(call.request);
  const { groupId, ids, offsets } = request;
  const reply = (fields: Partial<Response>): void => {
    const { isTracked, isPaused } = broker.shares.rulesOf(groupId);
    const blank = { errorCode: ErrorCode.NONE, errorMessage: null, jobs: [], nextOffset: -1 };
    broker.reply(call, { ...blank, isTracked, isPaused, includesDelayed: false, ...fields });
  };
  const code = checkGroupId(groupId);
  if (code !== ErrorCode.NONE) return reply(groupErrorOf(groupId, code));
  broker.shares.lookups.serve(
    call,
    request,
    (queue) => describe(queue, request, call.version >= delayedSince),
    (result) => reply(result ?? { jobs: [...ids.map(() => -1), ...offsets].map(unknownJob) }),
  );
}

export const describeJobs = defineHandler<Request, Response>("DescribeJobs", handle);
