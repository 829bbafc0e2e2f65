// AlterConfigs (33), v0-2: replaces all dynamic configs of a resource, so omitted configs revert to
// their defaults. Superseded by IncrementalAlterConfigs. See alter.ts for the errors.

import type {
  AlterConfigsRequest,
  AlterConfigsResponse,
} from "../../../../proto/kafka/33_alter_configs.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { alter } from "./alter.ts";
import { type Broker, defineHandler } from "../broker.ts";

function handle(broker: Broker, call: Call<AlterConfigsRequest, AlterConfigsResponse>): void {
  const { resources, validateOnly } = call.request;
  const requested = resources.map(({ resourceType, resourceName, configs }) => ({
    resourceType,
    resourceName,
    operations: configs.map(({ name, value }) => ({ name, operation: "set" as const, value })),
  }));
  alter(broker, call, requested, { replace: true, validateOnly, force: false }, (responses) => {
    broker.reply(call, { throttleTimeMs: 0, responses });
  });
}

export const alterConfigs = defineHandler("AlterConfigs", handle);
