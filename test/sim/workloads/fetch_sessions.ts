// Consumers that follow a whole topic through an incremental fetch session (KIP-227). Each stays on
// one node, so it also covers follower fetching (KIP-392). One of them names leader epochs, which it
// learns only from the errors that fence it (KIP-951). It must never get a batch of a later epoch.

import { viewOf } from "../../../src/base/arrays.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { batchBytes, batchLeaderEpoch } from "../../../src/wire/batch.ts";
import { Client, isOk } from "../client.ts";
import type { SimNode } from "../node/node.ts";
import type { Scenario, Task } from "../scenario.ts";
import { fail } from "../violation.ts";
import { remoteRack } from "./consumers.ts";

export function fetchSessions(scenario: Scenario): void {
  for (const [i, node] of scenario.random.sample(scenario.cluster.nodes, 2).entries())
    scenario.spawn(`fetch session on node ${node.id}`, follow(scenario, node, i === 0));
}

function checkEpochs(records: Uint8Array, named: number): void {
  const view = viewOf(records);
  for (let at = 0; at < records.byteLength; at += batchBytes(view, at)) {
    const epoch = batchLeaderEpoch(view, at);
    if (epoch > named) fail(`a fetch that names epoch ${named} got a batch of epoch ${epoch}`);
  }
}

function* follow(scenario: Scenario, first: SimNode, tracksEpochs: boolean): Task {
  const { random, topic, cluster } = scenario;
  const client = new Client(scenario);
  let node = first;
  const cursors = topic.partitions.map((partition) => ({
    partition,
    offset: 0,
    epoch: tracksEpochs ? 1 : -1,
    sessionOffset: -1,
    before: 0,
  }));
  const isLagging = (): boolean => {
    const id = cluster.image.topicByName(topic.name)?.id;
    return cursors.some(
      ({ partition, offset }) =>
        offset < partition.highWatermark && node.drive.log.streams.has(`${id}/${partition.index}`),
    );
  };
  let session = { sessionId: 0, sessionEpoch: 0 };
  let process = node.process;
  while (scenario.isActive || (isLagging() && !scenario.mayHaveLostData)) {
    yield* scenario.think(scenario.isActive ? 1 : 0.2);
    if (!scenario.isActive && scenario.faultyNodes.has(node)) node = client.anyNode();
    // Sessions do not survive a restart.
    if (node.process !== process) session = { sessionId: 0, sessionEpoch: 0 };
    process = node.process;
    const partitions = cursors
      .filter(({ offset, sessionOffset }) => session.sessionEpoch === 0 || offset !== sessionOffset)
      .map(({ partition, offset, epoch }) => ({
        partition: partition.index,
        currentLeaderEpoch: epoch,
        fetchOffset: offset,
        partitionMaxBytes: 1 << 20,
      }));
    for (const cursor of cursors) {
      cursor.sessionOffset = cursor.offset;
      cursor.before = cursor.partition.highWatermark;
    }
    const response = yield* client.request(node, "Fetch", 12, {
      ...session,
      maxWaitMs: random.below(200),
      minBytes: random.pick([0, 1, 400]),
      maxBytes: 1 + random.below(4096),
      topics: partitions.length === 0 ? [] : [{ topic: topic.name, partitions }],
      rackId: remoteRack,
    });
    if (response === null) continue;
    // A session is a cache, which a full pool may evict (KIP-227).
    const isEvicted = response.errorCode === ErrorCode.FETCH_SESSION_ID_NOT_FOUND;
    if (isEvicted && scenario.parameters.tinyPools !== null) {
      session = { sessionId: 0, sessionEpoch: 0 };
      continue;
    }
    if (!isOk(response) || (session.sessionEpoch > 0 && response.sessionId !== session.sessionId))
      fail(`node ${node.id} lost fetch session ${session.sessionId}`);
    session = { sessionId: response.sessionId, sessionEpoch: session.sessionEpoch + 1 };
    for (const result of response.responses.flatMap((each) => each.partitions)) {
      const cursor = cursors[result.partitionIndex] ?? fail("Fetch returned an unknown partition");
      const { partition, offset } = cursor;
      if (result.errorCode === ErrorCode.OFFSET_OUT_OF_RANGE) {
        partition.check(
          offset < partition.requestedLogStart,
          () => `offset ${offset} was reported as out of range`,
        );
        cursor.offset = Math.max(offset, result.logStartOffset);
      } else if (result.errorCode === ErrorCode.FENCED_LEADER_EPOCH) {
        const { leaderEpoch } = result.currentLeader;
        if (leaderEpoch <= cursor.epoch) fail("a fenced fetch did not get the new epoch");
        [cursor.epoch, cursor.sessionOffset] = [leaderEpoch, -1];
      } else if (isOk(result, ErrorCode.UNKNOWN_LEADER_EPOCH)) {
        if (tracksEpochs && result.records !== null) checkEpochs(result.records, cursor.epoch);
        partition.onHighWatermark(
          result.highWatermark,
          scenario.allowsStaleReads ? 0 : cursor.before,
        );
        cursor.offset = partition.onFetch(offset, result);
      }
    }
  }
}
