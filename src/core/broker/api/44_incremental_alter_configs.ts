// IncrementalAlterConfigs (44), v0-1: sets, deletes, appends to or subtracts from individual
// configs (KIP-339), and changes log levels (KIP-412). See alter.ts for the errors.

import type {
  IncrementalAlterConfigsRequest,
  IncrementalAlterConfigsResponse,
} from "../../../../proto/kafka/44_incremental_alter_configs.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { alter } from "./alter.ts";
import { type Broker, defineHandler } from "../broker.ts";

/** Indexed by Kafka's operation code. */
const operations = ["set", "delete", "append", "subtract"] as const;

function handle(
  broker: Broker,
  call: Call<IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse>,
): void {
  const { resources, validateOnly, force } = call.request;
  const requested = resources.map(({ resourceType, resourceName, configs }) => ({
    resourceType,
    resourceName,
    operations: configs.map(({ name, configOperation, value }) => ({
      name,
      operation: operations[configOperation] ?? null,
      value,
    })),
  }));
  alter(broker, call, requested, { replace: false, validateOnly, force }, (responses) => {
    broker.reply(call, { throttleTimeMs: 0, responses });
  });
}

export const incrementalAlterConfigs = defineHandler("IncrementalAlterConfigs", handle);
