// Runs the admin changes of one request to groups in steps of at most `groupRecordsPerStep` records.
// A step starts once the previous one has committed, and then waits in the work queue.
//
// Each step validates the group again and leaves the group consistent, and a deletion
// removes the group itself last. So a failover, or a member that joins between two steps, fails the
// request with a part of the change applied, and a retry completes it.

import { ErrorCode } from "../../base/error_code.ts";
import { groupRecordsPerStep } from "../../limits/limits.ts";
import { ownerOf } from "../../limits/memory_plan.ts";
import type { Call } from "../../contracts/host/node_contract.ts";
import {
  type Operation,
  recordCost,
  recordWeight,
  type Shard,
} from "../coordinator/coordinator.ts";
import type { Broker } from "./broker.ts";
import type { Expiring } from "./expiring_requests.ts";

export interface GroupChange {
  readonly groupId: string;
  /** Writes about `countMax` records at most. Returns an error code, or null if there are more. */
  step(shard: Shard, operation: Operation, countMax: number): number | null;
  /** `isInDoubt` means that it has failed, but some of its records may have committed. */
  done(code: number, isInDoubt: boolean): void;
}

/** A group that grows as fast as it is deleted would otherwise keep the request forever. */
export const stepsMsMax = 30_000;

export function changeGroups(broker: Broker, call: Call, changes: readonly GroupChange[]): void {
  const owner = ownerOf(call);
  const deadline = broker.now + stepsMsMax;
  /** The next change is last. */
  const waiting = changes.toReversed();
  const begun = new Set<GroupChange>();

  const runStep = (): void => {
    let room = groupRecordsPerStep;
    let pendingCount = 1;
    const onSettled = (): void => {
      pendingCount -= 1;
      if (pendingCount === 0 && waiting.length > 0) queueStep();
    };
    const start = (change: GroupChange): void => {
      const weight = recordWeight(change.groupId);
      const plan = (shard: Shard, operation: Operation) => {
        // The plans of a shard that was loading run together.
        if (room <= 0) return { code: null, hasRecords: false };
        const code = change.step(shard, operation, Math.ceil(room / weight));
        room -= weight * operation.records.length;
        return { code, hasRecords: operation.records.length > 0 };
      };
      pendingCount += 1;
      broker.groups.execute(
        change.groupId,
        plan,
        (failure, result, inDoubt) => {
          if ((result ?? inDoubt)?.hasRecords) begun.add(change);
          const code = result === null ? failure : result.code;
          if (code === null) waiting.push(change);
          else change.done(code, code !== ErrorCode.NONE && begun.has(change));
          onSettled();
        },
        owner,
      );
    };
    for (let next = waiting.pop(); next !== undefined; next = room > 0 ? waiting.pop() : undefined)
      start(next);
    onSettled();
  };

  const queueStep = (): void => {
    const timeout: Expiring = {
      deadline,
      expire(): void {
        broker.expiring.delete(timeout);
        broker.work.cancel(timeout);
        for (const change of waiting)
          change.done(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, begun.has(change));
      },
    };
    broker.expiring.add(timeout);
    // A disconnect does not cancel the step, because the audit log needs the outcome.
    broker.work.defer(owner, timeout, recordCost * groupRecordsPerStep, () => {
      if (broker.now >= deadline || broker.clientProposals.isStopping) return timeout.expire();
      broker.expiring.delete(timeout);
      runStep();
    });
  };

  runStep();
}
