// Transactions across a plain and a compacted topic, and read_committed consumers on all nodes.

import { ErrorCode } from "../../../src/base/error_code.ts";
import { IsolationLevel } from "../../../src/wire/markers.ts";
import { awaitConvergence } from "../checkers/convergence.ts";
import { TopicModel } from "../checkers/topic_model.ts";
import { TransactionalLog } from "../checkers/transactions.ts";
import { Client, isOk } from "../client.ts";
import type { Scenario, Task } from "../scenario.ts";
import { deleteRecords, remoteRack } from "./consumers.ts";
import { createTopic } from "./topics.ts";
import { TransactionalProducer } from "./transactional_producer.ts";

/** Longer than any producer's transaction timeout. */
const probeIntervalMs = 3000;
/** During an outage, a scan may hold one transaction for this many offsets of the log. */
const offsetsPerScannedTransaction = 100;

export function transactions(scenario: Scenario): void {
  scenario.spawn("transactions", run(scenario));
}

function* run(scenario: Scenario): Task {
  const { random, cluster } = scenario;
  const ledger = new TopicModel(scenario, "ledger", 1 + random.below(2));
  const balances = new TopicModel(scenario, "balances", 1, { isCompacted: true });
  yield* createTopic(scenario, ledger);
  yield* createTopic(scenario, balances, {
    "cleanup.policy": "compact",
    "delete.retention.ms": "0",
    "min.cleanable.dirty.ratio": "0",
    "segment.ms": random.pick(["1", "500"]),
  });
  const logs = [...ledger.partitions, ...balances.partitions].map(
    (each) => new TransactionalLog(cluster, each),
  );
  if (random.chance(400)) deleteRecords(scenario, ledger, 1);

  const producers: TransactionalProducer[] = [];
  let running = 3;
  function* write(): Task {
    do {
      const producer = new TransactionalProducer(scenario, logs);
      producers.push(producer);
      yield* producer.run();
    } while (scenario.isActive);
    running -= 1;
  }
  for (let i = 0; i < running; i += 1) scenario.spawn("transactional producer", write());
  for (let i = 0; i < 2; i += 1) scenario.spawn("committed reader", sample(scenario, logs));
  yield* scenario.waitFor(() => {
    for (const log of logs) log.checkLeader();
    return running === 0 ? null : "transactional producers";
  });

  if (scenario.faultyNodes.size > 0) for (const log of logs) yield* readAll(scenario, log);
  yield* awaitConvergence(scenario);
  for (const log of logs) yield* readAll(scenario, log);
  for (const producer of producers) yield* producer.checkOffset();
  for (const { process } of cluster.nodes) {
    const bytes = process?.data.node.broker.partitions.transactions.scans.readBytes ?? 0;
    if (bytes > 0) scenario.count("abortScanBytes", bytes);
  }
}

/** Mostly continues where it stopped, so that it follows the LSO closely. */
function* sample(scenario: Scenario, logs: readonly TransactionalLog[]): Task {
  const { random, cluster } = scenario;
  const client = new Client(scenario);
  const positions = new Map<TransactionalLog, number>();
  while (scenario.isActive) {
    const log = random.pick(logs);
    const position = random.chance(400)
      ? random.below(log.partition.highWatermark + 1)
      : (positions.get(log) ?? 0);
    const from = Math.max(position, cluster.image.logStartOf(log.slot));
    positions.set(log, yield* fetch(scenario, client, log, from));
    yield* scenario.think(0.5);
  }
}

/**
 * Waits until the partition has no open transaction (T5). A leader whose preload was skipped or has
 * failed loads its transaction state only for a request, so a long wait requests the LSO.
 */
export function* awaitSettled(scenario: Scenario, client: Client, log: TransactionalLog): Task {
  const { cluster } = scenario;
  const { name, topic, index } = log.partition;
  const request = {
    replicaId: -1,
    isolationLevel: IsolationLevel.read_committed,
    topics: [{ name: topic.name, partitions: [{ partitionIndex: index, timestamp: -1 }] }],
  };
  let probeAt = cluster.clock.now + probeIntervalMs;
  yield* scenario.waitFor(() => {
    log.checkLeader();
    if (log.isSettled) return null;
    if (cluster.clock.now >= probeAt) {
      probeAt += probeIntervalMs;
      const leader = cluster.node(cluster.image.leaderOf(log.slot));
      scenario.spawn("LSO probe", client.request(leader, "ListOffsets", 9, request));
    }
    return `T5: ${name} has an open transaction, or its leader cannot load its state`;
  });
}

function* readAll(scenario: Scenario, log: TransactionalLog): Task {
  const { image } = scenario.cluster;
  const client = new Client(scenario);
  const delivered = new Set<string>();
  yield* awaitSettled(scenario, client, log);
  for (let next = 0; next < log.partition.highWatermark;) {
    if (scenario.faultyNodes.size > 0) widenScans(scenario, log);
    const from = Math.max(next, image.logStartOf(log.slot));
    const scannedBytes = scansOf(scenario, log)?.readBytes;
    next = yield* fetch(scenario, client, log, from, delivered);
    // A fetch from the bucket returns one chunk of a few offsets, and the scaled-down cache cannot keep
    // the manifests above it. A scaled-down scan is as slow. Other reads, which an outage can delay, get
    // no more time.
    const hasScanned = scansOf(scenario, log)?.readBytes !== scannedBytes;
    if (next > from && (hasScanned || from < image.localStartOf(log.slot)))
      scenario.onProgress("transactions");
  }
  log.verify(delivered);
}

/**
 * A fetch ends with its scan, which the simulator scales down to a few offsets. The log grows while
 * the outage waits to begin, but the time to read it is fixed, so a long log needs longer scans.
 */
function widenScans(scenario: Scenario, log: TransactionalLog): void {
  const limits = scansOf(scenario, log)?.limits;
  if (limits === undefined) return;
  const wanted = Math.floor(log.partition.highWatermark / offsetsPerScannedTransaction);
  limits.aborted = Math.max(limits.aborted, wanted);
}

function scansOf({ cluster }: Scenario, { slot }: TransactionalLog) {
  const leader = cluster.nodes.find(({ id }) => id === cluster.image.leaderOf(slot));
  return leader?.process?.data.node.broker.partitions.transactions.scans;
}

/** Fetches from the leader or another node, and returns the next offset. */
function* fetch(
  scenario: Scenario,
  client: Client,
  log: TransactionalLog,
  fetchOffset: number,
  delivered?: Set<string>,
): Task<number> {
  const { random } = scenario;
  const { topic, index } = log.partition;
  const node = random.chance(500) ? client.anyNode() : client.guessLeader(topic.name, index);
  const response = yield* client.request(node, "Fetch", 12, {
    isolationLevel: IsolationLevel.read_committed,
    rackId: remoteRack,
    maxWaitMs: 60,
    minBytes: random.pick([1, 1, 200]),
    maxBytes: random.pick([200, 1 << 20]),
    topics: [
      {
        topic: topic.name,
        partitions: [{ partition: index, fetchOffset, partitionMaxBytes: 1 << 20 }],
      },
    ],
  });
  const result = response?.responses[0]?.partitions[0];
  const expected =
    fetchOffset < log.partition.requestedLogStart || scenario.mayHaveLostData
      ? [ErrorCode.OFFSET_OUT_OF_RANGE]
      : [];
  if (!result || !isOk(result, ...expected)) {
    yield* scenario.sleep(5);
    return fetchOffset;
  }
  const isFollower = node.id !== scenario.cluster.image.leaderOf(log.slot);
  if (isFollower && result.abortedTransactions?.length) scenario.count("followerAborts");
  return log.onFetch(fetchOffset, result, delivered);
}
