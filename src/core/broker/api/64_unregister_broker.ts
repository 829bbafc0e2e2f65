// UnregisterBroker (64), v0: permanently removes a node after its data has been re-replicated.
//
// Errors: REQUEST_TIMED_OUT, INVALID_REQUEST (the node is running or still has needed replicas),
// BROKER_ID_NOT_REGISTERED.

import type {
  UnregisterBrokerRequest,
  UnregisterBrokerResponse,
} from "../../../../proto/kafka/64_unregister_broker.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { nodeId } from "../../../base/ids.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { type Broker, defineHandler } from "../broker.ts";

function handle(
  broker: Broker,
  call: Call<UnregisterBrokerRequest, UnregisterBrokerResponse>,
): void {
  const { brokerId } = call.request;
  const reply = (errorCode: number, errorMessage: string | null): void =>
    broker.reply(call, { throttleTimeMs: 0, errorCode, errorMessage });
  if (brokerId < 0)
    return reply(ErrorCode.BROKER_ID_NOT_REGISTERED, `broker ${brokerId} is not registered`);
  broker.clientProposals.propose(
    call,
    { kind: "unregister", node: nodeId(brokerId), force: false },
    ({ result }) => reply(result.code, result.message),
  );
}

export const unregisterBroker = defineHandler("UnregisterBroker", handle);
