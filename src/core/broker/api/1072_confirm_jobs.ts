// ConfirmJobs (1072), v0, a Pyralog extension: returns whether a queue is tracked, and which of the given
// jobs it has dropped as duplicates. The leader of the topic's first partition serves it.
//
// Errors: those of DescribeJobs.

import type {
  ConfirmJobsRequest as Request,
  ConfirmJobsResponse as Response,
} from "../../../../proto/kafka/1072_confirm_jobs.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { waitFor } from "../../../base/steps.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { findDuplicates, isJobsError, isOrdering } from "../../queue/queue.ts";
import { type Broker, defineHandler } from "../broker.ts";
import { checkGroupId, groupErrorOf } from "./share_requests.ts";

const blank: Response = {
  errorCode: ErrorCode.NONE,
  errorMessage: null,
  duplicates: [],
  isTracked: false,
  isOrdered: false,
  ordersDelays: false,
};

function handle(broker: Broker, call: Call<Request, Response>): void {
  const { groupId, offsets } = call.request;
  const code = checkGroupId(groupId);
  if (code !== ErrorCode.NONE)
    return broker.reply(call, { ...blank, ...groupErrorOf(groupId, code) });
  broker.shares.jobs.serve(
    call,
    { ...call.request, partition: 0, ids: [], needsTracking: false },
    (queue) =>
      waitFor<Pick<Response, "duplicates" | "ordersDelays">>((done) =>
        done({ duplicates: findDuplicates(queue, offsets), ordersDelays: isOrdering(queue) }),
      ),
    (result) => {
      if (result !== null && isJobsError(result))
        return broker.reply(call, { ...blank, ...result });
      const { isOrdered, ...rules } = broker.shares.rulesOf(groupId);
      // Without a state, the queue must be declared before it applies the options of a job.
      const isTracked = rules.isTracked && result !== null;
      const duplicates = offsets.map(() => -1);
      broker.reply(call, { ...blank, duplicates, ...result, isTracked, isOrdered });
    },
  );
}

export const confirmJobs = defineHandler<Request, Response>("ConfirmJobs", handle);
