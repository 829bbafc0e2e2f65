// ShutdownNode (1003), v0, a Pyralog extension: responds, and then shuts this node down gracefully,
// together with the other nodes of its machine.
//
// Errors: INVALID_REQUEST (meant for another node), NOT_ENOUGH_REPLICAS (the restart check has reasons
// or warnings).

import type {
  ShutdownNodeRequest,
  ShutdownNodeResponse,
} from "../../../../proto/kafka/1003_shutdown_node.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { type Broker, defineHandler } from "../broker.ts";

function handle(broker: Broker, call: Call<ShutdownNodeRequest, ShutdownNodeResponse>): void {
  const { clusterId, nodeId, force } = call.request;
  const self = broker.settings.nodeId;
  const reply = (errorCode: number, errorMessage: string | null): void =>
    broker.reply(call, { errorCode, errorMessage });
  if (clusterId !== broker.image.clusterId || nodeId !== self)
    return reply(
      ErrorCode.INVALID_REQUEST,
      `this is node ${self} of cluster ${broker.image.clusterId}`,
    );
  broker.clusterHealth.checkRestart(self, ({ reasons, warnings }) => {
    const objections = [...reasons, ...warnings];
    if (objections.length > 0 && !force)
      return reply(
        ErrorCode.NOT_ENOUGH_REPLICAS,
        `node ${self} is not safe to stop: ${objections.join("; ")}`,
      );
    broker.effects.log("info", "shutdown-requested", {
      principal: call.principal,
      clientAddress: call.clientAddress,
    });
    reply(ErrorCode.NONE, null);
    broker.effects.shutDown();
  });
}

export const shutdownNode = defineHandler("ShutdownNode", handle);
