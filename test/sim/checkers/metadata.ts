// Every node commits the same metadata log, a snapshot equals the log that it replaces, and a
// proposal completes only after the proposing node has applied it.

import { snapshotBatches } from "../../../src/core/controller/image_codec.ts";
import { ClusterImage } from "../../../src/core/metadata/metadata.ts";
import { readMetadata } from "../../../src/wire/metadata_records.ts";
import type { Scenario } from "../scenario.ts";
import type { Checker } from "../simulation.ts";
import { fail } from "../violation.ts";

function serialize(image: ClusterImage): string {
  return snapshotBatches(image, 0).toBase64();
}

export function checkMetadata(scenario: Scenario): Checker {
  const { cluster } = scenario;
  const settings = cluster.createSettings(cluster.node(1).id);
  /** Committed batches by the index of their first record. */
  const log = new Map<number, Uint8Array>();
  const producerIdBlocks: { readonly first: number; readonly count: number }[] = [];

  function replay(entries: Iterable<Uint8Array>, lastIndex = Infinity): ClusterImage {
    const image = new ClusterImage(settings);
    for (const batches of entries) {
      if (image.index >= lastIndex) break;
      readMetadata(batches, (record, index) => {
        if (image.apply(record, index) === "gap")
          fail(`metadata diverged: gap before index ${index}`);
      });
    }
    return image;
  }

  return {
    onCommitted(node, batches, index, isSnapshot) {
      if (isSnapshot) {
        scenario.count("snapshotsRestored");
        const restored = replay([batches]);
        if (serialize(restored) !== serialize(replay(log.values(), restored.index)))
          fail(
            `metadata diverged: node ${node.id} restored a wrong snapshot at index ${restored.index}`,
          );
      } else if (Buffer.compare(log.get(index) ?? batches, batches) === 0) log.set(index, batches);
      else fail(`metadata diverged: node ${node.id} committed different records at index ${index}`);
    },

    onOutcome({ machine, image }, outcome, indexAtProposal) {
      // Partition leaders use this command to confirm that they have not been replaced.
      if (outcome.kind === "describe-quorum" && image.index < indexAtProposal)
        fail(`node ${machine.id} passed a metadata barrier with stale metadata`);
      if (outcome.kind === "create-topics")
        for (const { name, code } of outcome.topics)
          if (code === 0 && image.topicByName(name) === undefined)
            fail(`node ${machine.id} acknowledged topic ${name} before applying it`);
      if (outcome.kind !== "allocate-producer-ids") return;
      const { first, count } = outcome;
      if (
        producerIdBlocks.some(
          (block) => first < block.first + block.count && block.first < first + count,
        )
      )
        fail(`producer ids from ${first} were allocated twice`);
      producerIdBlocks.push(outcome);
    },

    verify() {
      const expected = serialize(replay(log.values()));
      for (const { id, process } of cluster.nodes)
        for (const image of [process?.data.image, process?.control.core.image])
          if (image === undefined || serialize(image) !== expected)
            fail(`metadata diverged: node ${id} has a different image`);
    },
  };
}
