// What share groups need from the broker.

import type { WorkQueue } from "../../limits/work_queue.ts";
import { ErrorCode } from "../../base/error_code.ts";
import type { Slot, TopicId } from "../../base/ids.ts";
import type { Random } from "../../base/random.ts";
import type { AclOperation, Action, Denial, GuardedType } from "../../contracts/access/acls.ts";
import type { Command, OutcomeOf } from "../../contracts/host/commands.ts";
import type { Call } from "../../contracts/host/node_contract.ts";
import type { Groups } from "../coordinator/groups.ts";
import type {
  ClientLookups,
  Environment,
  OversizedBatches,
  Partitions,
} from "../partition/partition.ts";

export interface ShareHost extends Environment {
  readonly partitions: Partitions;
  readonly groups: Groups;
  readonly random: Random;
  readonly access: {
    /** Checks one resource that the request names. Returns null if it is allowed. */
    check(call: Call, type: GuardedType, name: string): Denial | null;
    isAllowed(call: Call, action: Action, orCluster?: AclOperation): boolean;
    /** Records a denial in the audit log. */
    deny(call: Call, action: Action): Denial;
    /** The predicate is false once the call's login has ended. */
    watchLogin(call: Call): () => boolean;
  };
  readonly topicCounts: { addFetched(slot: Slot, bytes: number): void };
  readonly clientLookups: ClientLookups;
  readonly clientProposals: {
    propose<C extends Command>(call: Call, command: C, done: (outcome: OutcomeOf<C>) => void): void;
    proposeFor<C extends Command>(
      owner: string,
      command: C,
      done: (outcome: OutcomeOf<C>) => void,
    ): void;
  };
  readonly work: WorkQueue;
  readonly oversized: OversizedBatches;
}

/** A request to another node is sent again after this long, or at once if the leader changes. */
export const resendMs = 1500;
/** Long enough to hide a failover of the other node from the client. */
export const timeoutMs = 5000;

/** Finds a partition of a request. The code is NONE if this node leads it and the caller may read it. */
export function locate(
  { image, access, partitions }: ShareHost,
  call: Call,
  { topicId, partition }: { readonly topicId: TopicId; readonly partition: number },
): { readonly slot?: Slot; readonly code: number } {
  const topic = image.topicById(topicId);
  if (topic === undefined) return { code: ErrorCode.UNKNOWN_TOPIC_ID };
  const denial = access.check(call, "Topic", topic.name);
  if (denial !== null) return { code: denial.code };
  const slot = topic.slotOf(partition);
  if (slot === undefined) return { code: ErrorCode.UNKNOWN_TOPIC_OR_PARTITION };
  return {
    slot,
    code: partitions.isLeader(slot) ? ErrorCode.NONE : ErrorCode.NOT_LEADER_OR_FOLLOWER,
  };
}
