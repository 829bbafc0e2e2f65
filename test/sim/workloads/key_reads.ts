// Gives every topic of the other workloads a key index (ADR 281), and compares reads of a few keys with
// scans by the same leader. A record can disappear between two reads, but none can appear among old ones.
//
//   K1  A read by key has every record of its keys that a later scan finds in its range.
//   K2  It has no record that an earlier scan lacks, such as an aborted one.

import { viewOf } from "../../../src/base/arrays.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import type { Slot } from "../../../src/base/ids.ts";
import { keyIndexConfig } from "../../../src/contracts/operations/keys.ts";
import type { Topic } from "../../../src/core/metadata/metadata.ts";
import { batchEndOffset, batchesOf } from "../../../src/wire/batch.ts";
import { BatchFilter } from "../../../src/wire/markers.ts";
import { readBatch } from "../../../src/wire/records.ts";
import { isRejected } from "../../../src/wire/rejection.ts";
import { Client } from "../client.ts";
import type { SimNode } from "../node/node.ts";
import type { Scenario, Task } from "../scenario.ts";
import { fail } from "../violation.ts";

/** The keys of the records in [from, end), by offset. */
interface Found {
  readonly keys: Map<number, string>;
  readonly end: number;
  readonly keyStarts: readonly number[];
  readonly hasAborted: boolean;
}

interface Source {
  readonly node: SimNode;
  readonly topic: Topic;
  readonly partition: number;
  readonly from: number;
  readonly isolationLevel: number;
}

const fetchesMax = 20;
/** After the faults, the cluster may still have to recover, and to build its first runs. */
const lastRoundsMax = 8;
const lastReader = "last key reader";

export function keyReads(scenario: Scenario): void {
  scenario.spawn("key indexer", indexNewTopics(scenario));
  scenario.spawn("key reader", readAtRandom(scenario));
  scenario.spawn("key reader", readAtRandom(scenario));
  scenario.spawn(lastReader, readAll(scenario));
}

function topicsOf({ cluster }: Scenario): Topic[] {
  return [...cluster.image.topics()].filter((each) => !each.isUnlisted);
}

function* indexNewTopics(scenario: Scenario): Task {
  const client = new Client(scenario);
  for (; scenario.isActive; yield* scenario.think(2)) yield* turnOnIndexes(scenario, client);
}

function* turnOnIndexes(scenario: Scenario, client: Client): Task {
  const configs = [{ name: keyIndexConfig, configOperation: 0, value: "true" }];
  const resources = topicsOf(scenario)
    .filter((topic) => topic.configs.hasKeyIndex === null)
    .map(({ name }) => ({ resourceType: 2, resourceName: name, configs }));
  if (resources.length > 0)
    yield* client.request(client.anyNode(), "IncrementalAlterConfigs", 1, { resources });
}

function* readAtRandom(scenario: Scenario): Task {
  const { random } = scenario;
  const client = new Client(scenario);
  for (; scenario.isActive; yield* scenario.think(0.5)) {
    const topic = random.pick(topicsOf(scenario));
    yield* readPartition(scenario, client, topic, random.below(topic.slots.length));
  }
}

/** Faults can interrupt every other comparison of a run, so each partition gets one after them. */
function* readAll(scenario: Scenario): Task {
  const client = new Client(scenario);
  while (scenario.isActive) yield* scenario.sleep(50);
  for (let round = 0; round < lastRoundsMax; round += 1) {
    yield* scenario.sleep(500);
    for (const topic of topicsOf(scenario))
      for (const partition of topic.slots.keys()) {
        yield* readPartition(scenario, client, topic, partition);
        scenario.onProgress(lastReader);
      }
    if (scenario.counters["indexedReads"] !== undefined) return;
    yield* turnOnIndexes(scenario, client);
  }
}

function* readPartition(scenario: Scenario, client: Client, topic: Topic, partition: number): Task {
  const { random, cluster } = scenario;
  const { image } = cluster;
  const slot = topic.slotOf(partition) ?? fail("a partition disappeared");
  if (image.slotTopic(slot) !== topic) return;
  const node = cluster.nodes.find(({ id }) => id === image.leaderOf(slot));
  if (node === undefined) return;
  const from = image.logStartOf(slot) + random.pick([0, 0, random.below(30)]);
  const isolationLevel = Number(random.chance(800));
  yield* compare(scenario, client, slot, { node, topic, partition, from, isolationLevel });
}

function* compare(scenario: Scenario, client: Client, slot: Slot, source: Source): Task {
  const { random, cluster } = scenario;
  const since = cluster.image.leaderSinceOf(slot);
  const process = source.node.process;
  const hasLed = client.watchLeader(source.node, source.topic.name, source.partition);
  const before = yield* fetchAll(client, source, { maxBytes: 1 << 20 });
  if (before.keys.size === 0) return;
  const known = [...new Set(before.keys.values())];
  const keys = random.sample(known, Math.min(known.length, random.pick([1, 1, 2, 6])));
  const byKey = yield* fetchAll(client, source, {
    maxBytes: random.pick([200, 1 << 20]),
    keys: keys.map((key) => Buffer.from(key)),
    keyLast: random.pick([0, 0, 1, 3]),
  });
  const after = yield* fetchAll(client, source, { maxBytes: 1 << 20 });
  const { image } = cluster;
  const isSameLog = image.slotTopic(slot) === source.topic && image.leaderSinceOf(slot) === since;
  if (!isSameLog || !hasLed() || source.node.process !== process) return;
  const name = `${source.topic.name}/${source.partition}`;
  for (const [offset, key] of after.keys) {
    const isWanted = keys.includes(key) && offset >= (byKey.keyStarts[keys.indexOf(key)] ?? 0);
    if (isWanted && offset < byKey.end && byKey.keys.get(offset) !== key)
      fail(`K1: a read of ${key} in ${name} lacks offset ${offset}`);
  }
  for (const [offset, key] of byKey.keys)
    if (offset < before.end && before.keys.get(offset) !== key)
      fail(`K2: a read of ${keys.join()} in ${name} has offset ${offset}, which a scan lacks`);
  if (byKey.end > source.from) countRead(scenario, slot, source, before);
}

/** The summary of many seeds shows how many have compared a read of a run, and in which situations. */
function countRead(scenario: Scenario, slot: Slot, { from, topic }: Source, scan: Found): void {
  const { image } = scenario.cluster;
  const { runs } = image.keyIndexOf(slot);
  if (!runs.some(({ end }) => end > from)) return;
  scenario.count("indexedReads");
  const situations = {
    "": true,
    AfterFailover: runs.some(({ epoch }) => epoch < image.leaderSinceOf(slot)),
    AfterUncleanElection: image.uncleanElectionOf(slot) !== undefined,
    AfterTrim: image.logStartOf(slot) > 0,
    OfAbortedRecords: scan.hasAborted,
    OfChunks: topic.compacts && from < image.tailStartOf(slot),
    OfBucket: from < image.localStartOf(slot),
  };
  for (const [name, holds] of Object.entries(situations))
    if (holds) scenario.counters[`seedsWithIndexedReads${name}`] = 1;
}

/** Stops at the first error. `keyLast` applies to the first request. */
function* fetchAll(
  client: Client,
  { node, topic, partition, from, isolationLevel }: Source,
  options: { readonly maxBytes: number; readonly keys?: Uint8Array[]; readonly keyLast?: number },
): Task<Found> {
  const keys = new Map<number, string>();
  let end: number = from;
  let keyStarts: readonly number[] = [];
  let hasAborted = false;
  for (let i = 0; i < fetchesMax; i += 1) {
    const partitions = [{ partition, fetchOffset: end, partitionMaxBytes: options.maxBytes }];
    const request = { ...options, ...(i > 0 && { keyLast: 0 }), isolationLevel };
    const response = yield* client.request(node, "Fetch", 13, {
      ...request,
      topics: [{ topicId: topic.id, partitions }],
    });
    const result = response?.responses[0]?.partitions[0];
    if (!response || result?.errorCode !== ErrorCode.NONE || !result.records?.length) break;
    if (i === 0) keyStarts = response.keyStarts;
    hasAborted ||= (result.abortedTransactions?.length ?? 0) > 0;
    const filter = new BatchFilter(result.abortedTransactions);
    for (const batch of batchesOf(result.records)) {
      const records = filter.accept(viewOf(batch), 0) ? readBatch(batch) : [];
      for (const { offset, key } of isRejected(records) ? fail("a batch is malformed") : records)
        if (offset >= end && key !== null) keys.set(offset, Buffer.from(key).toString());
      end = Math.max(end, batchEndOffset(viewOf(batch), 0));
    }
  }
  return { keys, end, keyStarts, hasAborted };
}
