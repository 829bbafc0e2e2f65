// `pyralog mirror verify`: compares every partition of the selected topics in both clusters.

import { keyOf, type PartitionId } from "../admin/admin.ts";
import { elementAt } from "../base/arrays.ts";
import { Time } from "../client/client.ts";
import { plural } from "../text/plural.ts";
import { type Clusters, forEachConcurrently, partitionsOf, type Selector } from "./cluster.ts";
import { type Comparison, verifyPartition } from "./compare.ts";
import { erasesKeys, isCompacted } from "./configs.ts";
import { findOwnership, isPromoted } from "./ownership.ts";
import type { Log } from "./partition_copy.ts";

/** Each holds a few fetch responses, and the keys of a compacted partition. */
const concurrency = 4;
const catchUp = { msMax: 10_000, pollMs: 250 };

/**
 * Covers what the source has at the start, so a topic, partition or record that the destination still
 * lacks after a short wait is a difference.
 */
export async function verify(
  clusters: Clusters,
  selects: Selector,
  onProgress: (done: number, total: number) => void,
  log: Log = () => {},
): Promise<Comparison[]> {
  const { topics } = await clusters.source.topics(selects);
  const copies = (await clusters.destination.topics(selects)).topics;
  const promotions = await clusters.destination.promotions([...copies.keys()]);
  const ownership = await findOwnership(clusters);
  for (const [name, topic] of topics) {
    if (!isPromoted(ownership, topic) || promotions.has(name)) continue;
    topics.delete(name);
    log(
      `warning: not comparing ${name}, which was promoted and then deleted in the destination; the mirror copies it again only with --recopy ${name}`,
    );
  }
  const configs = await clusters.source.configs([...topics.keys()]);
  // A promoted topic can start to erase keys by itself.
  const copyConfigs = await clusters.destination.configs([...promotions.keys()]);
  const ids = [...topics.values()].flatMap(partitionsOf);
  const shared = ids.filter((id) => copies.get(id.topic)?.partitions[id.partition]);
  const ends = await awaitCopies(clusters, shared, promotions);
  const compare = async (id: PartitionId): Promise<Comparison> => {
    const end = ends.get(keyOf(id));
    if (end === undefined) {
      const difference = "the destination does not have the partition";
      return { ...id, start: 0, end: 0, records: 0, difference };
    }
    const promotion = promotions.get(id.topic);
    const promotedAt = promotion && (promotion.ends[id.partition] ?? 0);
    const result = await verifyPartition(
      clusters,
      id,
      {
        isCompacted: isCompacted(configs.get(id.topic)),
        erases: [configs, copyConfigs].some((each) => erasesKeys(each.get(id.topic))),
      },
      promotedAt,
    );
    if (result.difference !== null || result.end >= end) return result;
    if (promotion)
      return { ...result, difference: "the source has records from after the promotion" };
    return { ...result, difference: `the destination lacks ${plural(end - result.end, "offset")}` };
  };
  const results: Comparison[] = [];
  await forEachConcurrently(
    ids,
    async (id) => {
      results.push(await compare(id));
      onProgress(results.length, ids.length);
    },
    concurrency,
  );
  return results.sort((a, b) => a.topic.localeCompare(b.topic) || a.partition - b.partition);
}

/** Returns the source's current ends by `keyOf`, once the destination has reached them or time is up. */
async function awaitCopies(
  { source, destination }: Clusters,
  ids: readonly PartitionId[],
  promoted: ReadonlyMap<string, unknown>,
) {
  const ends = await source.offsets(ids, Time.latest, "read_committed");
  const deadline = performance.now() + catchUp.msMax;
  for (; performance.now() < deadline; await Bun.sleep(catchUp.pollMs)) {
    const copied = await destination.offsets(ids, Time.latest);
    if (
      copied.every((end, i) => end >= elementAt(ends, i) || promoted.has(elementAt(ids, i).topic))
    )
      break;
  }
  return new Map(ids.map((id, i) => [keyOf(id), elementAt(ends, i)]));
}
