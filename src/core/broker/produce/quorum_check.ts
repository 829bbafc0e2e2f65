// A partition that has lost its quorum keeps accepting batches for a grace period, in case the replicas
// return. With many partitions that has no bound, so there is no grace period while memory is short.

import type { Slot } from "../../../base/ids.ts";
import { minCopysetOverlap, nodesetOf, type Placement } from "../../../contracts/log/copyset.ts";
import { isOnline } from "../../partition/partition.ts";
import type { Broker } from "../broker.ts";

/** The rest of the `stalled` budget is for the batches that were appended before that. */
const graceFraction = 1 / 8;

/** Whether a partition that this node leads must reject new batches at once. */
export function isGracePeriodOver(broker: Broker, slot: Slot): boolean {
  const { requests, stalled } = broker.budgets;
  // A batch that waits for an epoch recovery keeps its request's memory.
  const isShort =
    stalled.used > graceFraction * stalled.capacity ||
    (requests.waitingCount > 0 && !broker.partitions.isOpen(slot));
  if (!isShort) return false;
  // Only a controller can fence a node.
  const unreachable = broker.hasController ? [] : broker.peerProbes.unreachable();
  const lacksQuorum = ({ table, writeQuorum }: Placement): boolean => {
    const online = nodesetOf(table).filter(
      (node) => isOnline(broker, node) && !unreachable.includes(node),
    );
    return minCopysetOverlap(table, online) < writeQuorum;
  };
  if (!lacksQuorum(broker.image.placementOf(slot))) return false;
  // The newest epoch may use spares, or a lower write quorum.
  return broker.image
    .epochsOf(slot)
    .ranges.slice(-1)
    .every(({ placement }) => lacksQuorum(placement));
}
