// Reads every partition from start to end, and checks that deleted topics have left the disks.

import { type NodeId, type Slot, topicId } from "../../../src/base/ids.ts";
import { isOffline } from "../../../src/contracts/host/commands.ts";
import { copysetAt, nodesetOf } from "../../../src/contracts/log/copyset.ts";
import { Client } from "../client.ts";
import type { Cluster } from "../cluster.ts";
import type { Scenario, Task } from "../scenario.ts";
import type { Checker } from "../simulation.ts";
import { fail } from "../violation.ts";
import { earliest, fetch, latest, listOffset } from "../workloads/consumers.ts";
import { produce } from "../workloads/producers.ts";
import type { PartitionModel } from "./topic_model.ts";

export function checkLogs(scenario: Scenario): Checker {
  const { image } = scenario.cluster;
  const replicas = new Map<PartitionModel, readonly NodeId[]>();
  return {
    // An empty partition moves without a reassignment, so nothing copies its producer snapshot. Kafka 4.4
    // also stores the retry twice then (test/compat/differential/purged_producers.test.ts).
    onCommitted() {
      for (const { name, partitions } of scenario.createdTopics.values())
        for (const model of partitions) {
          const topic = image.topicByName(name);
          const slot = topic?.slotOf(model.index);
          if (topic === undefined || slot === undefined) continue;
          if (
            model.forgottenTo < image.logStartOf(slot) &&
            isSnapshotOffline(scenario.cluster, slot, `${topic.id}/${model.index}`)
          ) {
            scenario.trace?.(`${model.name} has its producer snapshot only on offline nodes`);
            model.forgottenTo = image.logStartOf(slot);
          }
          const placement = image.targetPlacementOf(slot);
          const nodes = nodesetOf(placement.table);
          const hasMoved = replicas.get(model)?.some((node) => nodes.includes(node)) === false;
          // A striped partition stores the snapshot on one copyset, not on its whole nodeset.
          replicas.set(model, copysetAt(placement, image.logStartOf(slot)));
          if (!hasMoved || image.logStartOf(slot) < image.targetStartOf(slot)) continue;
          scenario.trace?.(`${model.name} moves while empty at ${image.logStartOf(slot)}`);
          model.forgottenTo = Math.max(model.forgottenTo, image.logStartOf(slot));
        }
    },
    onLog(_node, _level, event, fields) {
      if (event !== "trim-without-snapshot") return;
      const trim = fields as { topic: string; partition: number; offset: number; because: string };
      if (!scenario.hasFaults)
        fail(`a healthy cluster trimmed ${trim.topic} without a snapshot: ${trim.because}`);
      scenario.count("trimsWithoutSnapshot");
      for (const { name, partitions } of scenario.createdTopics.values()) {
        const model = name === trim.topic ? partitions[trim.partition] : undefined;
        if (model !== undefined) model.forgottenTo = Math.max(model.forgottenTo, trim.offset);
      }
    },
    verify() {
      for (const { partitions } of scenario.topics)
        for (const partition of partitions)
          scenario.spawn(`final read of ${partition.name}`, readLog(scenario, partition));
      scenario.spawn(
        "cleanup",
        scenario.waitFor(() => findLeftover(scenario)),
      );
    },
  };
}

/**
 * Whether the partition has an online leader while only offline nodes store a producer snapshot that
 * covers its deleted batches. The leader does not wait for them (docs/reference/known_limits.md).
 */
function isSnapshotOffline({ image, nodes }: Cluster, slot: Slot, key: string): boolean {
  const isOnline = (id: NodeId): boolean => !isOffline(image.nodeOf(id)?.state ?? "lost");
  const holders = nodes.filter(
    ({ drive }) =>
      (drive.log.streams.get(key)?.producerSnapshot?.at ?? 0) >= image.logStartOf(slot),
  );
  // A trim waits until a write quorum stores the snapshot, so fewer holders are no excuse.
  if (holders.length < image.placementOf(slot).writeQuorum) return false;
  return isOnline(image.leaderOf(slot)) && !holders.some(({ id }) => isOnline(id));
}

function* readLog(scenario: Scenario, partition: PartitionModel): Task {
  const { start, end } = yield* probePartition(scenario, partition);
  partition.verify(start, end);
}

/** Writes to the partition and reads all of it, with retries. */
export function* probePartition(
  scenario: Scenario,
  partition: PartitionModel,
): Task<{ start: number; end: number }> {
  const client = new Client(scenario);
  function* retry(attempt: () => Task<number | null>): Task<number> {
    for (;;) {
      const result = yield* attempt();
      if (result !== null) return result;
      yield* scenario.think();
    }
  }
  yield* produce(scenario, partition, true);
  const start = yield* retry(() => listOffset(client, partition, earliest));
  const end = yield* retry(() => listOffset(client, partition, latest));
  const leader = () => client.guessLeader(partition.topic.name, partition.index);
  // A last DeleteRecords request may still be in flight during an outage.
  const { image } = scenario.cluster;
  const slot = image.topicByName(partition.topic.name)?.slotOf(partition.index);
  const logStart = () => (slot === undefined ? 0 : image.logStartOf(slot));
  for (let next = start; next < end;)
    next = yield* retry(() => fetch(client, leader(), partition, Math.max(next, logStart())));
  return { start, end };
}

function findLeftover({ cluster }: Scenario): string | null {
  for (const { id, drive } of cluster.nodes)
    for (const key of drive.log.keys)
      if (cluster.image.topicById(topicId(key.slice(0, key.indexOf("/")))) === undefined)
        return `node ${id} still stores deleted partition ${key}`;
  return null;
}
