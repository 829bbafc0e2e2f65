// Serves the requests about a queue's dead jobs, which the broker has authorized (ADR 435).
//
// A dead job is a dead letter of the queue that is not *handled*: no redrive has examined it, and it was not
// deleted. The dead-letter topic has the letters, and the group GROUP.redrive has which ones are handled.
// The list, the count and both actions use only these two sources, so they agree.

import { ErrorCode } from "../../../base/error_code.ts";
import type { Caller } from "../../../contracts/host/node_contract.ts";
import { blankResponses, type DeadJobsApi } from "../../../contracts/operations/dead_jobs.ts";
import { stackOf } from "../../../text/abbreviate.ts";
import type { Gateway } from "../../gateway/gateway.ts";
import { Problem } from "../../gateway/problems.ts";
import { Session } from "../../gateway/session.ts";
import { alterDeadJobs } from "./alteration.ts";
import { countDeadJobs } from "./counting.ts";
import { describeDeadJobs } from "./listing.ts";

const handlers = {
  DescribeDeadJobs: describeDeadJobs,
  AlterDeadJobs: alterDeadJobs,
  CountDeadJobs: countDeadJobs,
};

/** Resolves to the response, which has the error of a `Problem`. */
export async function serveDeadJobs(
  gateway: Gateway,
  api: DeadJobsApi,
  call: Caller & { readonly identity?: Session["identity"] | null | undefined },
  request: unknown,
): Promise<object> {
  const session = new Session(gateway, call, call.identity ?? undefined);
  try {
    const response = await handlers[api](session, request as never); // proof: the request of this API
    return { ...blankResponses[api], ...response };
  } catch (error) {
    const problem = error instanceof Problem ? error : reportBug(gateway, api, error);
    const { message: errorMessage, slug } = problem;
    const fields = { errorCode: codeOf(problem), errorMessage, problem: slug };
    return { ...blankResponses[api], ...fields };
  } finally {
    session.release();
  }
}

function reportBug({ log }: Gateway, api: DeadJobsApi, error: unknown): Problem {
  log.error("request-failed", { api, error: stackOf(error) });
  const kafkaCode = ErrorCode.UNKNOWN_SERVER_ERROR;
  return new Problem("internal-error", "the request has failed. See the node's log.", {
    kafkaCode,
  });
}

function codeOf({ extra, status }: Problem): number {
  if (typeof extra["kafkaCode"] === "number") return extra["kafkaCode"];
  if (status === 401) return ErrorCode.SASL_AUTHENTICATION_FAILED;
  if (status === 429 || status === 503) return ErrorCode.COORDINATOR_NOT_AVAILABLE;
  return status === 504 ? ErrorCode.REQUEST_TIMED_OUT : ErrorCode.INVALID_REQUEST;
}
