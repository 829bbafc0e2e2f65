// Every table that a leader loads, from memory or otherwise, agrees with a full replay of the disks.

import { epochContaining } from "../../../src/contracts/log/epochs.ts";
import type { Slot } from "../../../src/base/ids.ts";
import { replayHeader } from "../../../src/core/partition/producers/header_replay.ts";
import { ProducerTable } from "../../../src/core/partition/producers/producers.ts";
import { hasProducer } from "../../../src/wire/batch.ts";
import type { DataThread } from "../node/data_thread.ts";
import type { Scenario } from "../scenario.ts";
import type { Checker } from "../simulation.ts";
import { fail } from "../violation.ts";

/** The first difference. It fails the run at the end, so that a client's symptom is reported first. */
const differences = new WeakMap<Scenario, string>();

export function checkProducerLoads(scenario: Scenario): Checker {
  return {
    verify() {
      const difference = differences.get(scenario);
      if (difference !== undefined) fail(difference);
    },
  };
}

export function watchProducerLoads(scenario: Scenario, thread: DataThread): void {
  const loader = thread.node.broker.partitions.producerLoader;
  const load = loader.load.bind(loader);
  let seenCount = 0;
  loader.load = (slot, limit, caller) =>
    load(slot, limit, {
      ...caller,
      done(table) {
        const kind = loader.memoryLoadCount > seenCount ? "memory" : "replicas";
        seenCount = loader.memoryLoadCount;
        if (table !== null && !scenario.mayHaveLostData) {
          scenario.count(kind === "memory" ? "producerMemoryLoads" : "producerLoads");
          const difference = compare(scenario, thread, slot, limit, table);
          if (difference !== null && !differences.has(scenario)) {
            scenario.trace?.(`node ${thread.machine.id} loads wrong producer state: ${difference}`);
            differences.set(scenario, `producer state from ${kind}: ${difference}`);
          }
        }
        caller.done(table);
      },
    });
}

function compare(
  { cluster }: Scenario,
  thread: DataThread,
  localSlot: Slot,
  limit: number,
  table: ProducerTable,
): string | null {
  const { image } = cluster;
  const topic = thread.image.slotTopic(localSlot) ?? fail("a deleted partition has loaded");
  const index = thread.image.slotPartition(localSlot);
  const slot = image.topicById(topic.id)?.slotOf(index);
  if (slot === undefined || image.uncleanElectionOf(slot) !== undefined) return null;
  const epochs = image.epochsOf(slot);
  const start = epochs.logStart;
  const batches = cluster.nodes
    .flatMap(({ drive }) => drive.log.streams.get(`${topic.id}/${index}`)?.batches ?? [])
    .filter(({ base }) => base >= start && base < limit)
    .filter(({ base, epoch }) => epochContaining(epochs, base)?.epoch === epoch)
    .sort((a, b) => a.base - b.base);
  const replayed = new ProducerTable();
  for (const { base, bytes, view } of new Map(batches.map((each) => [each.base, each])).values())
    if (hasProducer(bytes)) replayHeader(replayed, view, 0, base);

  const name = `${topic.name}/${index} below ${limit}`;
  const loaded = new Map(table.describe().map((each) => [each.producerId, each]));
  for (const expected of replayed.describe()) {
    const actual = loaded.get(expected.producerId);
    loaded.delete(expected.producerId);
    // A leader that is short of memory ignores a producer that has only a marker, and the rest of such a
    // producer may have been trimmed.
    if (expected.lastSequence < 0 && (actual === undefined || start > 0)) continue;
    const openAt = actual?.currentTxnStartOffset ?? -1;
    const isSame =
      actual?.producerEpoch === expected.producerEpoch &&
      actual.lastSequence === expected.lastSequence &&
      (openAt === expected.currentTxnStartOffset || (openAt >= 0 && openAt < start));
    if (!isSame) return `${name} has ${JSON.stringify(actual)}, not ${JSON.stringify(expected)}`;
  }
  const [unknown] = start === 0 ? loaded.keys() : [];
  return unknown === undefined ? null : `${name} has producer ${unknown}, which the log lacks`;
}
