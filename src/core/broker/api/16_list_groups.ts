// ListGroups (16), v0-5: the groups that this node coordinates. v4 filters by state and v5 by type.
// Filters are case-insensitive, and an unknown value matches nothing.
//
// Errors: COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE. The groups of the available
// shards are still listed, as in Kafka.

import type {
  ListGroupsRequest,
  ListGroupsResponse,
} from "../../../../proto/kafka/16_list_groups.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { type Broker, defineHandler } from "../broker.ts";

function handle(broker: Broker, call: Call<ListGroupsRequest, ListGroupsResponse>): void {
  const states = new Set(call.request.statesFilter.map((state) => state.toLowerCase()));
  const types = new Set(call.request.typesFilter.map((type) => type.toLowerCase()));
  broker.groups.executeOnAll(
    call,
    (shard) => shard.list(states).filter(({ type }) => types.size === 0 || types.has(type)),
    (errorCode, results) => {
      const visible = results
        .flat()
        .filter(({ groupId }) => broker.access.isVisible(call, "Group", groupId));
      const groups = visible.map(({ groupId, protocolType, state, type }) => ({
        groupId,
        protocolType,
        groupState: state,
        groupType: type,
      }));
      broker.reply(call, { throttleTimeMs: 0, errorCode, groups });
    },
  );
}

export const listGroups = defineHandler<ListGroupsRequest, ListGroupsResponse>(
  "ListGroups",
  handle,
);
