// Measures the acknowledged records and server CPU of six share consumers that work off a backlog in three
// partitions. Each fetch accepts the records of the previous one, as the Java consumer does by default.
// The consumers do not decode the records, so that the servers set the pace.

import { alterShareOffsets } from "../../src/admin/admin.ts";
import { ErrorCode } from "../../src/base/error_code.ts";
import { none, noTopicId, offset, partitionIndex, topicId } from "../../src/base/ids.ts";
import type { Network } from "../../src/client/network.ts";
import { check } from "../../src/client/responses.ts";
import { AcknowledgeType, AcquireMode } from "../../src/contracts/log/share.ts";
import { apis } from "../../src/wire/apis.ts";
import { buildBatch } from "../../src/wire/records.ts";
import { openNetwork } from "../../test/harness/kafka/transactional_producer.ts";
import { startCpuMeter } from "../harness/cpu.ts";
import type { Options } from "../harness/options.ts";
import { compare, type Figures, warmUpJit } from "../harness/rounds.ts";
import { type Server, withTopic } from "../harness/servers.ts";
import type { System } from "../systems/system.ts";

const topic = "queue";
/** A batch has about 16 KiB, the Java producer's default. */
const shape = { workers: 6, partitions: 3, size: 100, batchRecords: 150 };
const batchesInFlight = 50;

/** 500 is the Java consumer's default max.poll.records. */
export const shareFetches = {
  "single-record": { maxRecords: 1, shareAcquireMode: AcquireMode.recordLimit },
  batches: { maxRecords: 500, shareAcquireMode: AcquireMode.batchOptimized },
} as const;
type Limits = (typeof shareFetches)[keyof typeof shareFetches];

/** Returns the number of records in each partition. */
async function fill({ address }: System, count: number): Promise<number> {
  await using cleanup = new AsyncDisposableStack();
  const network = cleanup.adopt(openNetwork([address]), (each) => each.close());
  const record = { key: null, value: Buffer.alloc(shape.size, "x"), timestamp: Date.now() };
  const records = buildBatch(Array.from({ length: shape.batchRecords }, () => record));
  const windows = Math.ceil(count / shape.partitions / shape.batchRecords / batchesInFlight);
  const fillPartition = async ({ leader }: { leader: number }, index: number): Promise<void> => {
    const connection = await network.node(leader);
    const partitions = [{ index: partitionIndex(index), records }];
    const send = async (acks: number): Promise<void> => {
      const { topics } = await connection.request(apis.Produce, 12, {
        transactionalId: null,
        acks,
        timeoutMs: 60_000,
        topics: [{ name: topic, topicId: noTopicId, partitions }],
      });
      check(topics[0]?.partitions[0]?.errorCode ?? none, `${topic}/${index}`);
    };
    // Kafka handles the requests of a connection in turn, so only the last waits for the followers.
    for (let window = 0; window < windows; window += 1)
      await Promise.all(
        Array.from({ length: batchesInFlight }, (_, i) => send(i + 1 < batchesInFlight ? 1 : -1)),
      );
  };
  await Promise.all((await network.topic(topic)).partitions.map(fillPartition));
  return windows * batchesInFlight * shape.batchRecords;
}

/** Returns a function that sends one fetch, and returns what it has accepted and how far it got. */
async function openWorker(network: Network, groupId: string, index: number, limits: Limits) {
  const { topicId: id, partitions } = await network.topic(topic);
  const memberId = crypto.randomUUID();
  const connection = await network.node(partitions[index]?.leader ?? none, `fetch${memberId}`);
  let shareSessionEpoch = 0;
  let held: readonly { firstOffset: number; lastOffset: number }[] = [];
  const acknowledgeTypes = [AcknowledgeType.accept];
  return async () => {
    const accepted = held.reduce((sum, each) => sum + each.lastOffset + 1 - each.firstOffset, 0);
    const acknowledgementBatches = held.map(({ firstOffset, lastOffset }) => ({
      firstOffset: offset(firstOffset),
      lastOffset: offset(lastOffset),
      acknowledgeTypes,
    }));
    const response = await connection.request(apis.ShareFetch, 2, {
      ...limits,
      groupId,
      memberId,
      shareSessionEpoch,
      maxWaitMs: 500,
      minBytes: 1,
      maxBytes: 50 * 1024 * 1024,
      batchSize: limits.maxRecords,
      isRenewAck: false,
      topics: [
        {
          topicId: topicId(id),
          partitions: [{ partitionIndex: partitionIndex(index), acknowledgementBatches }],
        },
      ],
      forgottenTopicsData: [],
    });
    shareSessionEpoch += 1;
    const result = response.responses[0]?.partitions[0];
    for (const code of [response.errorCode, result?.errorCode, result?.acknowledgeErrorCode])
      check(code ?? ErrorCode.NONE, `${topic}/${index}`);
    held = result?.acquiredRecords ?? [];
    return { accepted, lastOffset: held.at(-1)?.lastOffset ?? none };
  };
}

/** Runs a new group for `seconds`, or until it nears the `end` of a partition. */
async function measure(
  system: System,
  limits: Limits,
  end: number,
  seconds: number,
): Promise<Figures> {
  await using cleanup = new AsyncDisposableStack();
  const network = cleanup.adopt(openNetwork([system.address]), (each) => each.close());
  const group = crypto.randomUUID();
  // This creates the group. Members would wait several seconds for Kafka's assignment.
  const starts = Array.from({ length: shape.partitions }, (_, partition) => ({
    topic,
    partition,
    offset: 0,
  }));
  await network.withRetries(() =>
    network.atCoordinator(group, (node) => alterShareOffsets(node, group, starts)),
  );
  const workers = await Promise.all(
    Array.from({ length: shape.workers }, async (_, i) => {
      const fetch = await openWorker(network, group, i % shape.partitions, limits);
      while ((await fetch()).lastOffset === none);
      return fetch;
    }),
  );
  const [meter, startMs] = [startCpuMeter(system), performance.now()];
  let [count, isNearEnd] = [0, false];
  await Promise.all(
    workers.map(async (fetch) => {
      while (!isNearEnd && performance.now() - startMs < seconds * 1000) {
        const { accepted, lastOffset } = await fetch();
        count += accepted;
        isNearEnd ||= lastOffset >= end - 4 * limits.maxRecords;
      }
    }),
  );
  const elapsedMs = performance.now() - startMs;
  const cpu = meter();
  return {
    records_per_s: (count * 1000) / elapsedMs,
    cpu_us_per_record: (cpu.seconds * 1e6) / count,
    jit_share: cpu.jitShare,
  };
}

export async function benchShare(servers: readonly Server[], options: Options): Promise<void> {
  const seconds = options.quick ? 1 : 3;
  const count = options.count ?? (options.quick ? 50_000 : 3_000_000);
  await withTopic(servers, topic, shape.partitions, async () => {
    let end = 0;
    for (const { system } of servers) end = await fill(system, count);
    for (const [workload, limits] of Object.entries(shareFetches)) {
      if (!options.workloads.includes(workload)) continue;
      const sides = servers.map(({ name, system }) => ({
        name,
        measure: () => measure(system, limits, end, seconds),
      }));
      await warmUpJit(sides, options, 45 * options.nodes);
      await compare(sides, options, { workload, ...shape, count, seconds });
    }
  });
}
