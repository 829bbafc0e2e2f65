// Consumers that fetch at random offsets and look up offsets, and a client that deletes records.

import { ErrorCode } from "../../../src/base/error_code.ts";
import type { PartitionModel, TopicModel } from "../checkers/topic_model.ts";
import { Client, isOk } from "../client.ts";
import { type SimNode, wallClockStartMs } from "../node/node.ts";
import type { Scenario, Task } from "../scenario.ts";

export const latest = -1;
export const earliest = -2;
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
    if (random.chance(200)) {
      const timestamp = wallClockStartMs + random.below(cluster.clock.now);
      yield* listOffset(client, partition, random.pick([latest, earliest, timestamp]));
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
  const partitions = [{ partition: partition.index, fetchOffset, partitionMaxBytes: 1 << 20 }];
  const topics = [{ topic: partition.topic.name, partitions }];
  const response = yield* client.request(node, "Fetch", 12, {
    ...limits,
    topics,
    rackId: remoteRack,
  });
  const result = response?.responses[0]?.partitions[0];
  if (result?.errorCode === ErrorCode.OFFSET_OUT_OF_RANGE) {
    const isOutside =
      fetchOffset < partition.requestedLogStart || fetchOffset > result.highWatermark;
    partition.check(isOutside, () => `offset ${fetchOffset} was reported as out of range`);
    return null;
  }
  if (!result || !isOk(result)) return null;
  partition.onHighWatermark(result.highWatermark, before);
  return partition.onFetch(fetchOffset, result, received);
}

/** Returns the offset for a timestamp, or null after an error. */
export function* listOffset(
  client: Client,
  partition: PartitionModel,
  timestamp: number,
): Task<number | null> {
  const { topic, index, highWatermark: before } = partition;
  const topics = [{ name: topic.name, partitions: [{ partitionIndex: index, timestamp }] }];
  const response = yield* client.request(client.guessLeader(topic.name, index), "ListOffsets", 7, {
    replicaId: -1,
    topics,
  });
  const result = response?.topics[0]?.partitions[0];
  if (!result || !isOk(result)) return null;
  if (timestamp === latest) partition.onHighWatermark(result.offset, before);
  return result.offset;
}

/** Each request deletes up to `fractionMax` of the retained log. */
export function deleteRecords(
  scenario: Scenario,
  topic = scenario.topic,
  fractionMax = 0.25,
): void {
  const { random } = scenario;
  const client = new Client(scenario);
  function* run(): Task {
    while (scenario.isActive) {
      const partition = random.pick(topic.partitions);
      const { logStart, highWatermark, index } = partition;
      const offset = logStart + random.below((highWatermark - logStart) * fractionMax + 1);
      partition.requestedLogStart = Math.max(partition.requestedLogStart, offset);
      const topics = [{ name: topic.name, partitions: [{ partitionIndex: index, offset }] }];
      const response = yield* client.request(
        client.guessLeader(topic.name, index),
        "DeleteRecords",
        1,
        { topics, timeoutMs: 1000 },
      );
      const result = response?.topics[0]?.partitions[0];
      if (result?.errorCode === ErrorCode.OFFSET_OUT_OF_RANGE)
        partition.check(
          scenario.allowsStaleReads,
          () => `offset ${offset} was reported as out of range`,
        );
      else if (result && isOk(result)) partition.logStart = Math.max(offset, result.lowWatermark);
      yield* scenario.think(8);
    }
  }
  scenario.spawn("delete records", run());
}
