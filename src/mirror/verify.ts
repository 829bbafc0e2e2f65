// `pyralog mirror verify`: compares every partition of the selected topics in both clusters.

import { type Clusters, forEachConcurrently, partitionsOf, type Selector } from "./cluster.ts";
import { type Comparison, verifyPartition } from "./compare.ts";
import { isCompacted } from "./configs.ts";

/** Each holds a few fetch responses, and the keys of a compacted partition. */
const concurrency = 4;

/** Covers the source's topics, so a topic or partition that the destination lacks is a difference. */
export async function verify(
  clusters: Clusters,
  selects: Selector,
  onProgress: (done: number, total: number) => void,
): Promise<Comparison[]> {
  const { topics } = await clusters.source.topics(selects);
  const copies = (await clusters.destination.topics(selects)).topics;
  const configs = await clusters.source.configs([...topics.keys()]);
  const ids = [...topics.values()].flatMap(partitionsOf);
  const results: Comparison[] = [];
  await forEachConcurrently(
    ids,
    async (id) => {
      const difference = "the destination does not have the partition";
      results.push(
        copies.get(id.topic)?.partitions[id.partition] === undefined
          ? { ...id, start: 0, end: 0, records: 0, difference }
          : await verifyPartition(clusters, id, isCompacted(configs.get(id.topic))),
      );
      onProgress(results.length, ids.length);
    },
    concurrency,
  );
  return results.sort((a, b) => a.topic.localeCompare(b.topic) || a.partition - b.partition);
}
