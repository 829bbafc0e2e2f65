// A client that accepts only higher leader epochs always learns the leader (E1). librdkafka 2.4 to 2.6
// is such a client. It may have received any earlier Metadata response of any node, so an epoch that
// a node reports without a leader must be lower than the epoch in which the partition next serves.

import type { Slot } from "../../../src/base/ids.ts";
import { describeTopic } from "../../../src/core/broker/api/admin.ts";
import type { Scenario } from "../scenario.ts";
import type { Checker } from "../simulation.ts";
import { fail } from "../violation.ts";

const sampleMs = 100;

export function checkLeaderEpochs({ cluster, topic: { name } }: Scenario): Checker {
  /** By partition: the first response with the highest epoch, which is what the client keeps. */
  const kept = new Map<number, { readonly leaderId: number; readonly leaderEpoch: number }>();
  let sampleAt = 0;

  function sample(): void {
    for (const { id, isReady, process } of cluster.nodes) {
      const broker = process?.data.node.broker;
      const topic = broker?.image.topicByName(name);
      if (!isReady || !broker || !topic || broker.image.isLoadingSnapshot) continue;
      const { partitions } = describeTopic(broker.image, topic, broker.availability.statuses(), 0);
      for (const { partitionIndex: index, leaderId, leaderEpoch } of partitions) {
        const known = kept.get(index);
        // A new client starts with this response, and so keeps it instead of one of the same epoch.
        if (known === undefined || leaderEpoch + Number(leaderId < 0) > known.leaderEpoch) {
          kept.set(index, { leaderId, leaderEpoch });
          continue;
        }
        const slot = cluster.image.topicByName(name)?.slots[index] as Slot;
        const isCurrent = leaderId >= 0 && leaderEpoch === cluster.image.epochOf(slot);
        if (isCurrent && leaderId !== known.leaderId)
          fail(
            `E1: node ${id} names leader ${leaderId} for ${name}/${index} in epoch ${leaderEpoch}, but a client keeps ${JSON.stringify(known)}`,
          );
      }
    }
  }

  return {
    onCommitted() {
      if (cluster.clock.now < sampleAt) return;
      sampleAt = cluster.clock.now + sampleMs;
      sample();
    },
    verify: sample,
  };
}
