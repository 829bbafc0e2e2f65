// Producing, fetching, looking up and deleting the records of one topic with two partitions.

import * as fc from "fast-check";
import { readBatches } from "../../../harness/kafka/batch.ts";
import { batchSpecs, buildBatch, resolveTimestamp, timestamps } from "../batches.ts";
import { command, type Family, mostly, versionOf, weighted } from "../family.ts";
import { awaitMetadata } from "../metadata_barrier.ts";
import { poll, type Request, type Session } from "../session.ts";
import { createTopic, deleteTopics, timeoutMs, topicRef } from "./topics.ts";

const intMax = 2 ** 31 - 1;
const suffix = weighted([30, fc.constant("t")], [1, fc.constant("missing")]);
const partition = mostly(0, 1, 1, 1, 2, -1);
const offset = weighted<number>(
  [3, fc.constant(0)],
  [4, fc.nat(8)],
  [1, fc.constantFrom(-1, -2, 2 ** 40)],
);
const currentLeaderEpoch = mostly(-1, 0, 0, 1);

const topicConfigs = {
  "compression.type": weighted<string | null>(
    [2, fc.constant(null)],
    [1, fc.constantFrom("uncompressed", "gzip", "snappy", "lz4", "zstd")],
  ),
  "cleanup.policy": mostly(null, "compact", "compact,delete", ""),
  "message.timestamp.before.max.ms": mostly(null, "86400000"),
  "message.timestamp.after.max.ms": mostly(null, "0", "9223372036854775807"),
  // Far from any compressed size, because two compressors do not produce the same number of bytes.
  "max.message.bytes": mostly(null, "60", "50000", "20000000"),
  "min.insync.replicas": mostly(null, "1", "1", "1", "2"),
};

/** Generated epochs count from the first epoch of a partition, which is 1 in Pyralog. */
function withEpochs<T extends object>({ target }: Session, fields: T): T {
  if (target.name === "kafka") return fields;
  const epochs = Object.entries(fields).filter(
    ([name, value]) => name.endsWith("Epoch") && value >= 0,
  );
  return { ...fields, ...Object.fromEntries(epochs.map(([name, value]) => [name, value + 1])) };
}

class State {
  hasLogAppendTime = false;
  producerId = -1;
  epoch = 0;
  /** The next sequence number by partition. */
  readonly sequences = new Map<number, number>();
  readonly idempotentRequests: Request<"Produce">[] = [];
  fetchSession = { sessionId: 0, sessionEpoch: 0 };
}

const setup = command(
  "CreateTopic",
  { ...topicConfigs, "message.timestamp.type": mostly(null, "LogAppendTime") },
  (session, configs) => {
    session.state(State).hasLogAppendTime = configs["message.timestamp.type"] !== null;
    return createTopic(session, configs);
  },
);

const reconfigure = command("AlterTopic", topicConfigs, async (session, values) => {
  const configs = Object.entries(values).map(([name, value]) => ({
    name,
    value,
    configOperation: value === null ? 1 : 0,
  }));
  const resources = [{ resourceType: 2, resourceName: topicRef(session).name, configs }];
  await session.send("IncrementalAlterConfigs", 1, { resources });
  await awaitMetadata(session);
});

const produce = command(
  "Produce",
  {
    version: versionOf("Produce"),
    suffix,
    acks: mostly(-1, 1, 1, 1, 2),
    batches: fc.uniqueArray(fc.tuple(partition, batchSpecs), {
      minLength: 1,
      maxLength: 2,
      selector: ([index]) => index,
    }),
  },
  (session, args) => {
    const partitions = args.batches.map(([index, spec]) => ({
      index,
      records: buildBatch(session, spec),
    }));
    const topics = [{ ...topicRef(session, args.suffix), partitions }];
    return session.send("Produce", args.version, { acks: args.acks, timeoutMs, topics });
  },
);

const produceIdempotent = command(
  "ProduceIdempotent",
  {
    index: mostly(0, 1),
    batch: batchSpecs,
    epochDelta: mostly(0, 1, -1),
    sequenceDelta: mostly(0, 1, -1, 1000),
  },
  async (session, { index, batch, epochDelta, sequenceDelta }) => {
    const state = session.state(State);
    await poll("a producer ID", async () => {
      if (state.producerId < 0)
        state.producerId = (await session.query("InitProducerId", 4, {})).producerId;
      return state.producerId >= 0;
    });
    if (epochDelta > 0) state.sequences.clear();
    const epoch = Math.max(0, state.epoch + epochDelta);
    state.epoch = Math.max(state.epoch, epoch);
    const sequence = (state.sequences.get(index) ?? 0) + sequenceDelta;
    const records = buildBatch(session, batch, { id: state.producerId, epoch, sequence });
    const request = {
      acks: -1,
      timeoutMs,
      topics: [{ ...topicRef(session), partitions: [{ index, records }] }],
    };
    state.idempotentRequests.push(request);
    const response = await session.send("Produce", 12, request);
    if (response?.topics[0]?.partitions[0]?.errorCode === 0)
      state.sequences.set(index, sequence + batch.records.length);
  },
);

const retry = command("RetryProduce", { age: fc.nat(6) }, async (session, { age }) => {
  const requests = session.state(State).idempotentRequests;
  const request = requests.at(-1 - age) ?? requests[0];
  if (request !== undefined) await session.send("Produce", 12, request);
});

const fetchPartitions = fc.uniqueArray(
  fc.record({
    partition,
    fetchOffset: offset,
    currentLeaderEpoch,
    lastFetchedEpoch: mostly(-1, 0, 1),
    partitionMaxBytes: mostly(intMax, 0, 1),
  }),
  { minLength: 1, maxLength: 2, selector: (each) => each.partition },
);

const fetch = command(
  "Fetch",
  {
    version: versionOf("Fetch"),
    suffix,
    partitions: fetchPartitions,
    maxBytes: mostly(intMax, 0, 1),
    minBytes: mostly(1, 0, -1, intMax),
    maxWaitMs: mostly(0, -1, 5),
    isolationLevel: fc.nat(1),
  },
  (session, args) =>
    session.send("Fetch", args.version, {
      ...args,
      topics: [
        {
          ...topicRef(session, args.suffix),
          partitions: args.partitions.map((each) => withEpochs(session, each)),
        },
      ],
    }),
);

/** The partition holds `minBytes`, so the response is due even if the last batch does not fit. */
const fetchBacklog = command(
  "FetchBacklog",
  { missingBytes: fc.nat(1) },
  async (session, { missingBytes }) => {
    const topic = topicRef(session);
    const earliest = await session.query("ListOffsets", 7, {
      replicaId: -1,
      topics: [{ ...topic, partitions: [{ timestamp: -2 }] }],
    });
    const fetchOffset = earliest.topics[0]?.partitions[0]?.offset;
    const topicsOf = (partitionMaxBytes: number) => [
      { ...topic, partitions: [{ fetchOffset, partitionMaxBytes }] },
    ];
    const all = await session.send("Fetch", 12, { topics: topicsOf(intMax) });
    const records = Buffer.from(all?.responses[0]?.partitions[0]?.records ?? []);
    if (readBatches(records).length === 0) return;
    const minBytes = records.length - missingBytes;
    await session.send("Fetch", 12, { minBytes, maxWaitMs: timeoutMs, topics: topicsOf(minBytes) });
  },
);

const fetchIncremental = command(
  "FetchInSession",
  {
    partitions: fc.uniqueArray(fc.record({ partition: fc.nat(2), fetchOffset: offset }), {
      maxLength: 2,
      selector: (each) => each.partition,
    }),
    forget: mostly([], [0], [1]),
    epochDelta: mostly(0, 1),
  },
  async (session, args) => {
    const state = session.state(State);
    const { sessionId, sessionEpoch } = state.fetchSession;
    const partitions = args.partitions.map((each) => ({ ...each, partitionMaxBytes: intMax }));
    const response = await session.send("Fetch", 16, {
      sessionId,
      sessionEpoch: sessionEpoch + args.epochDelta,
      topics: [{ ...topicRef(session), partitions }],
      forgottenTopicsData: [{ ...topicRef(session), partitions: args.forget }],
    });
    if (response?.errorCode !== 0) return;
    state.fetchSession = {
      sessionId: response.sessionId,
      sessionEpoch: response.sessionId === 0 ? 0 : sessionEpoch + 1,
    };
  },
);

const maxTimestamp = -3;

const listOffsets = command(
  "ListOffsets",
  {
    version: versionOf("ListOffsets"),
    suffix,
    partitionIndex: partition,
    currentLeaderEpoch,
    isolationLevel: fc.nat(1),
    time: timestamps,
    special: fc.option(fc.constantFrom(-1, -2, maxTimestamp, maxTimestamp, -4, -5, -6, -7), {
      freq: 2,
    }),
    times: mostly(1, 1, 2),
  },
  async (session, args) => {
    // Whether two batches get the same append time depends on the clock.
    if (args.special === maxTimestamp && session.state(State).hasLogAppendTime) return;
    const timestamp = args.special ?? resolveTimestamp(session, args.time);
    const partitions = Array.from({ length: args.times }, () =>
      withEpochs(session, { ...args, timestamp }),
    );
    const topics = [{ ...topicRef(session, args.suffix), partitions }];
    await session.send("ListOffsets", args.version, { ...args, replicaId: -1, topics, timeoutMs });
  },
);

const deleteRecords = command(
  "DeleteRecords",
  { version: versionOf("DeleteRecords"), suffix, partitionIndex: partition, offset },
  (session, args) =>
    session.send("DeleteRecords", args.version, {
      timeoutMs,
      topics: [{ ...topicRef(session, args.suffix), partitions: [args] }],
    }),
);

const offsetForLeaderEpoch = command(
  "OffsetForLeaderEpoch",
  {
    version: versionOf("OffsetForLeaderEpoch"),
    suffix,
    partition,
    currentLeaderEpoch,
    leaderEpoch: fc.constantFrom(0, -1, 1),
  },
  (session, args) =>
    session.send("OffsetForLeaderEpoch", args.version, {
      replicaId: -1,
      topics: [{ ...topicRef(session, args.suffix), partitions: [withEpochs(session, args)] }],
    }),
);

export const recordFamily: Family = {
  name: "records",
  description:
    "Produce with every codec, timestamp type, idempotence and invalid batches; Fetch with limits and sessions; ListOffsets, DeleteRecords, OffsetForLeaderEpoch",
  weight: 9,
  setup,
  commands: weighted(
    [10, produce],
    [8, produceIdempotent],
    [3, retry],
    [7, fetch],
    [2, fetchBacklog],
    [4, fetchIncremental],
    [8, listOffsets],
    [2, deleteRecords],
    [1, offsetForLeaderEpoch],
    [1, reconfigure],
  ),
  async cleanUp(session) {
    await session.query("Fetch", 16, { ...session.state(State).fetchSession, sessionEpoch: -1 });
    await deleteTopics(session);
  },
};
