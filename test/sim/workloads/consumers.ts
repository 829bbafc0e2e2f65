// Consumers that fetch at random offsets and look up offsets, and a client that deletes records.

import { ErrorCode } from "../../../src/base/error_code.ts";
import type { PartitionModel, TopicModel } from "../checkers/topic_model.ts";
import { Client, isOk } from "../client.ts";
import { type SimNode, wallClockStartMs } from "../node/node.ts";
import type { Scenario, Task } from "../scenario.ts";

export const latest = -1;
export const earliest = -2;
const maxTimestamp = -3;
/** No node is in this rack, so followers serve such a client and leaders do not redirect it. */
export const remoteRack = "remote";

export function consumers(scenario: Scenario): void {
  for (let i = 0; i < 2; i += 1) scenario.spawn("consumer", consume(scenario, scenario.topic));
}

export function* consume(scenario: Scenario, topic: TopicModel): Task {
  const { random, cluster } = scenario;
  const client = new Client(scenario);
  while (scenario.isActive && !topic.isDeleted) {
    const partition = random.pick(topic.partitions);
    const { logStart, highWatermark, index } = partition;
    if (random.chance(300)) {
      const timestamp = wallClockStartMs + random.below(cluster.clock.now);
      yield* listOffset(
        client,
        partition,
        random.pick([latest, earliest, maxTimestamp, timestamp, timestamp]),
      );
    } else {
      const offset = highWatermark - random.below(highWatermark - logStart + 1);
      yield* fetch(client, client.guessLeader(topic.name, index), partition, offset, {
        maxWaitMs: random.below(200),
        minBytes: random.pick([0, 1, 400]),
        maxBytes: 1 + random.below(1500),
      });
    }
    yield* scenario.think();
  }
}

/** Fetches once and checks the response. Returns the next offset, or null after an error. */
export function* fetch(
  client: Client,
  node: SimNode,
  partition: PartitionModel,
  fetchOffset: number,
  limits = { maxWaitMs: 100, minBytes: 1, maxBytes: 1 << 20 },
  received?: Set<number>,
): Task<number | null> {
  const before = partition.highWatermark;
  const isLeader = client.watchLeader(node, partition.topic.name, partition.index);
  const partitions = [{ partition: partition.index, fetchOffset, partitionMaxBytes: 1 << 20 }];
  const topics = [{ topic: partition.topic.name, partitions }];
  const response = yield* client.request(node, "Fetch", 12, {
    ...limits,
    topics,
    rackId: remoteRack,
  });
  const result = response?.responses[0]?.partitions[0];
  if (result?.errorCode === ErrorCode.OFFSET_OUT_OF_RANGE) {
    const isOutside = fetchOffset < partition.requestedLogStart || fetchOffset > before;
    partition.check(isOutside, () => `offset ${fetchOffset} was reported as out of range`);
    return null;
  }
  if (!result || !isOk(result)) return null;
  partition.onHighWatermark(result.highWatermark, isLeader() ? before : 0);
  return partition.onFetch(fetchOffset, result, received);
}

/** Looks up a timestamp and checks the response. Returns the offset, or null after an error. */
export function* listOffset(
  client: Client,
  partition: PartitionModel,
  timestamp: number,
): Task<number | null> {
  const { topic, index, highWatermark, logStart } = partition;
  const node = client.guessLeader(topic.name, index);
  const isLeader = client.watchLeader(node, topic.name, index);
  const topics = [{ name: topic.name, partitions: [{ partitionIndex: index, timestamp }] }];
  const response = yield* client.request(node, "ListOffsets", 7, {
    replicaId: -1,
    topics,
  });
  const result = response?.topics[0]?.partitions[0];
  if (!result || !isOk(result)) return null;
  const from = partition.requestedLogStart;
  const to = isLeader() ? highWatermark : 0;
  if (timestamp === latest) partition.onHighWatermark(result.offset, to);
  else if (timestamp === earliest)
    partition.check(result.offset <= from, () => `offsets below ${result.offset} were lost`);
  else
    partition.onLookup({
      query: timestamp === maxTimestamp ? "max" : timestamp,
      found: result,
      from,
      to,
    });
  partition.check(
    result.offset < 0 || result.offset >= logStart || !isLeader(),
    () => `ListOffsets returned offset ${result.offset}, which was deleted`,
  );
  return result.offset;
}

/** Each request deletes up to `fractionMax` of the retained log. With 1, half of them delete all of it. */
export function deleteRecords(
  scenario: Scenario,
  topic = scenario.topic,
  fractionMax = scenario.random.pick([0.25, 0.25, 1]),
): void {
  const { random } = scenario;
  const client = new Client(scenario);
  function* run(): Task {
    while (scenario.isActive) {
      const partition = random.pick(topic.partitions);
      const { logStart, highWatermark, index } = partition;
      const offset =
        fractionMax === 1 && random.chance(500)
          ? highWatermark
          : logStart + random.below((highWatermark - logStart) * fractionMax + 1);
      partition.requestedLogStart = Math.max(partition.requestedLogStart, offset);
      const topics = [{ name: topic.name, partitions: [{ partitionIndex: index, offset }] }];
      const node = client.guessLeader(topic.name, index);
      const isLeader = client.watchLeader(node, topic.name, index);
      const response = yield* client.request(node, "DeleteRecords", 1, { topics, timeoutMs: 1000 });
      const result = response?.topics[0]?.partitions[0];
      if (result?.errorCode === ErrorCode.OFFSET_OUT_OF_RANGE)
        partition.check(!isLeader(), () => `offset ${offset} was reported as out of range`);
      else if (result && isOk(result)) partition.logStart = Math.max(offset, result.lowWatermark);
      yield* scenario.think(8);
    }
  }
  scenario.spawn("delete records", run());
}
