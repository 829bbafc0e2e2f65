// An operation on a group shard, and the events that it can log.

import { ShardOperation } from "../runtime/state_machine.ts";
import type { GroupRecord } from "./records.ts";

export { Waiter } from "../runtime/state_machine.ts";

/** An event for the operator's log. */
export interface GroupEvent {
  readonly event:
    | "group-rebalance"
    | "group-generation"
    | "group-empty"
    | "group-migrated"
    | "group-metadata-too-large"
    | "member-expired"
    | "member-left"
    | "group-loaded";
  readonly group: string;
  readonly generation: number;
  readonly members: number;
  readonly reason: string;
}

export class Operation extends ShardOperation<GroupRecord, GroupEvent> {}
