// L1  no leadership moves to a node that the metadata marks as stopping (ADR 191)

import type { NodeId, Slot } from "../../../src/base/ids.ts";
import type { Cluster, Observer } from "../cluster.ts";
import { fail } from "../violation.ts";

export function checkStopping({ cluster: { image } }: { readonly cluster: Cluster }): Observer {
  /** As of the previous commit. The leaders are tracked only while a node is stopping. */
  let incarnations = new Map<NodeId, number>();
  const leaders = new Map<Slot, NodeId>();
  let checkedIndex = 0;
  return {
    onCommitted() {
      if (image.index === checkedIndex) return;
      checkedIndex = image.index;
      const before = incarnations;
      const stopping = [...image.nodes()].filter(({ isStopping }) => isStopping);
      incarnations = new Map(stopping.map(({ node, incarnation }) => [node, incarnation]));
      if (stopping.length === 0) return leaders.clear();
      for (const topic of image.topics())
        for (const slot of topic.partitionSlots()) {
          const leader = image.leaderOf(slot);
          const wasStopping = before.has(leader) && before.get(leader) === incarnations.get(leader);
          if (wasStopping && (leaders.get(slot) ?? leader) !== leader)
            fail(`L1: ${topic.name}/${image.slotPartition(slot)} moved to stopping node ${leader}`);
          leaders.set(slot, leader);
        }
    },
  };
}
