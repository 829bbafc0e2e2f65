// UnregisterBroker (64), v0: forgets a node that does not come back, once others have what it had.
//
// Refusals: 7 the cluster did not take it in time, 42 the node is running or needed, 102 it is not
// registered.

import type {
  UnregisterBrokerRequest,
  UnregisterBrokerResponse,
} from "../../../../proto/kafka/64_unregister_broker.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { nodeId } from "../../../base/ids.ts";
import type { Call } from "../../../base/node_contract.ts";
import { type Broker, entry } from "../broker.ts";

function plan(broker: Broker, call: Call<UnregisterBrokerRequest, UnregisterBrokerResponse>): void {
  const { brokerId } = call.request;
  const reply = (errorCode: number, errorMessage: string | null): void =>
    broker.reply(call, { throttleTimeMs: 0, errorCode, errorMessage });
  if (brokerId < 0)
    return reply(ErrorCode.BROKER_ID_NOT_REGISTERED, `there is no node ${brokerId}`);
  broker.propose({ kind: "unregister", node: nodeId(brokerId), force: false }, ({ verdict }) =>
    reply(verdict.code, verdict.message),
  );
}

export const unregisterBroker = entry("UnregisterBroker", plan);
