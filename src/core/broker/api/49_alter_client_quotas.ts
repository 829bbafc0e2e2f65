// AlterClientQuotas (49), v0-1: sets or removes the quotas of users, client ids and IP addresses.
//
// Errors per entity: INVALID_REQUEST, POLICY_VIOLATION (too many entities), REQUEST_TIMED_OUT.

import type {
  AlterClientQuotasRequest as Request,
  AlterClientQuotasResponse as Response,
} from "../../../../proto/kafka/49_alter_client_quotas.ts";
import { elementAt } from "../../../base/arrays.ts";
import { truncateMessage } from "../../../base/error_code.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { type Broker, defineHandler } from "../broker.ts";

function handle(broker: Broker, call: Call<Request, Response>): void {
  const { entries: changes, validateOnly } = call.request;
  broker.clientProposals.propose(
    call,
    { kind: "alter-quotas", changes, validateOnly },
    (outcome) => {
      const entries = changes.map(({ entity: parts }, i) => {
        // Kafka lists client-id before user.
        const entity = parts.toSorted(
          (a, b) => Number(b.entityType === "client-id") - Number(a.entityType === "client-id"),
        );
        const { code, message } =
          outcome.kind === "rejected" ? outcome.result : elementAt(outcome.changes, i);
        return { errorCode: code, errorMessage: truncateMessage(message), entity };
      });
      broker.reply(call, { throttleTimeMs: 0, entries });
    },
  );
}

export const alterClientQuotas = defineHandler("AlterClientQuotas", handle);
