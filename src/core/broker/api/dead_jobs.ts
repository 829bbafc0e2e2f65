// What the APIs about dead jobs have in common. Each reads or writes the partitions of several leaders, as a
// client would, so the node's API layer serves it once the request is authorized (ADR 435).
//
// Errors: COORDINATOR_NOT_AVAILABLE while the node starts, and those of api/records/dead_jobs.

import type { AlterDeadJobsRequest } from "../../../../proto/kafka/1074_alter_dead_jobs.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { blankResponses, type DeadJobsApi } from "../../../contracts/operations/dead_jobs.ts";
import { type Broker, defineHandler } from "../broker.ts";

export function delegateHandler(api: DeadJobsApi) {
  return defineHandler(api, (broker: Broker, call: Call<Partial<AlterDeadJobsRequest>, object>) => {
    const { key } = call.request;
    // The key is a view of the connection's buffer.
    const request = key ? { ...call.request, key: new Uint8Array(key) } : call.request;
    if (broker.effects.delegate?.(api, call, request) === true) return;
    broker.reply(call, { ...blankResponses[api], errorCode: ErrorCode.COORDINATOR_NOT_AVAILABLE });
  });
}
