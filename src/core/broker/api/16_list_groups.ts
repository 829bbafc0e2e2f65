// ListGroups (16), v0-5: the groups that this node coordinates. v4 filters by state and v5 by type.
// Filters are case-insensitive, and an unknown value matches nothing.
//
// Errors: COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE. The groups of the available
// shards are still listed, as in Kafka.

import type {
  ListGroupsRequest,
  ListGroupsResponse,
} from "../../../../proto/kafka/16_list_groups.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Call } from "../../../base/node_contract.ts";
import { type Broker, defineHandler } from "../broker.ts";

/** The only supported group type. */
const groupType = "classic";

function handle(broker: Broker, call: Call<ListGroupsRequest, ListGroupsResponse>): void {
  const states = new Set(call.request.statesFilter.map((state) => state.toLowerCase()));
  const types = call.request.typesFilter.map((type) => type.toLowerCase());
  if (types.length > 0 && !types.includes(groupType)) {
    return broker.reply(call, { throttleTimeMs: 0, errorCode: ErrorCode.NONE, groups: [] });
  }
  broker.groups.executeOnAll(
    (shard) => shard.list(states),
    (errorCode, results) => {
      const groups = results.flat().map(({ groupId, protocolType, state }) => ({
        groupId,
        protocolType,
        groupState: state,
        groupType,
      }));
      broker.reply(call, { throttleTimeMs: 0, errorCode, groups });
    },
  );
}

export const listGroups = defineHandler<ListGroupsRequest, ListGroupsResponse>(
  "ListGroups",
  handle,
);
