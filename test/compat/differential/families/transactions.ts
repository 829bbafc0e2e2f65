// Two transactional producers that share a topic and a group.
//
// Markers are written after the response, so a command that ends a transaction also waits until the
// coordinator has completed it.

import * as fc from "fast-check";
import { Attribute } from "../../../../src/contracts/log/batch_summary.ts";
import { ErrorCode } from "../../../../src/base/error_code.ts";
import { buildBatch } from "../../../../src/wire/records.ts";
import { command, type Family, mostly, versionOf, weighted } from "../family.ts";
import { poll, type Request, type Response, type Session } from "../session.ts";
import { createTopic, deleteTopics, timeoutMs, topicRef } from "./topics.ts";

const unknownProducerId = 2 ** 40;
const names = ["a", "b"] as const;
type Name = (typeof names)[number];

class Producers {
  a = { producerId: unknownProducerId, producerEpoch: 0 };
  b = { producerId: unknownProducerId, producerEpoch: 0 };
  /** By producer id, epoch and partition. */
  readonly sequences = new Map<string, number>();
}

const caller = {
  name: fc.constantFrom<Name[]>("a", "a", "b"),
  variant: mostly(
    "valid",
    "old-epoch",
    "old-epoch",
    "next-epoch",
    "unknown-producer",
    "unknown-id",
  ),
};
const partition = fc.constantFrom(0, 1);

function identify(session: Session, { name, variant }: { name: Name; variant: string }) {
  const { producerId, producerEpoch } = session.state(Producers)[name];
  return {
    groupId: session.prefix,
    transactionalId: session.prefix + (variant === "unknown-id" ? "unknown" : name),
    producerId: variant === "unknown-producer" ? unknownProducerId : producerId,
    producerEpoch: Math.max(
      0,
      producerEpoch + Number(variant === "next-epoch") - Number(variant === "old-epoch"),
    ),
  };
}

async function awaitMarkers(session: Session, name: Name): Promise<void> {
  const request = { transactionalIds: [session.prefix + name] };
  await poll("the markers", async () => {
    const { transactionStates } = await session.query("DescribeTransactions", 0, request);
    return transactionStates[0]?.transactionState.startsWith("Prepare") === false;
  });
}

function adopt(session: Session, name: Name, response: Response<"EndTxn"> | null): void {
  if (response?.errorCode === ErrorCode.NONE && response.producerId >= 0)
    session.state(Producers)[name] = response;
}

/** Retries like a client while the previous transaction is being aborted. */
async function initProducer(
  session: Session,
  name: Name,
  version: number,
  request: Request<"InitProducerId">,
): Promise<void> {
  await poll("InitProducerId", async () => {
    const response = await session.query("InitProducerId", version, {
      transactionTimeoutMs: 600_000,
      ...request,
      transactionalId: session.prefix + name,
    });
    if (
      response.errorCode === ErrorCode.CONCURRENT_TRANSACTIONS ||
      response.errorCode === ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
    )
      return false;
    session.exchanges.push({ api: "InitProducerId", version, response });
    adopt(session, name, response);
    return true;
  });
  await session.send("DescribeTransactions", 0, { transactionalIds: [session.prefix + name] });
}

const init = command(
  "InitProducerId",
  {
    version: versionOf("InitProducerId"),
    name: caller.name,
    variant: fc.constantFrom("new", "valid", "old-epoch", "next-epoch", "unknown-producer"),
    transactionTimeoutMs: mostly(600_000, 900_000, 900_001, 0),
  },
  (session, args) =>
    initProducer(session, args.name, args.version, {
      ...args,
      ...(args.variant !== "new" && identify(session, args)),
    }),
);

const addPartitions = command(
  "AddPartitionsToTxn",
  {
    version: versionOf("AddPartitionsToTxn"),
    ...caller,
    partitions: mostly([0, 1], [0], [1, 1], [0, 2], []),
    verifyOnly: mostly(false, true),
  },
  (session, args) => {
    const identity = identify(session, args);
    const topics = [{ ...topicRef(session), partitions: args.partitions }];
    return session.send("AddPartitionsToTxn", args.version, {
      transactions: [{ ...args, ...identity, topics }],
      v3AndBelowTransactionalId: identity.transactionalId,
      v3AndBelowProducerId: identity.producerId,
      v3AndBelowProducerEpoch: identity.producerEpoch,
      v3AndBelowTopics: topics,
    });
  },
);

const addOffsets = command(
  "AddOffsetsToTxn",
  { version: versionOf("AddOffsetsToTxn"), ...caller },
  (session, args) => session.send("AddOffsetsToTxn", args.version, identify(session, args)),
);

const produce = command(
  "Produce",
  {
    version: versionOf("Produce"),
    ...caller,
    index: partition,
    isTransactional: mostly(true, true, false),
  },
  async (session, args) => {
    const identity = identify(session, args.isTransactional ? args : { ...args, variant: "valid" });
    const { sequences } = session.state(Producers);
    const key = [identity.producerId, identity.producerEpoch, args.index].join();
    const baseSequence = sequences.get(key) ?? 0;
    const attributes = args.isTransactional ? Attribute.transactional : 0;
    const records = buildBatch(
      [{ key: null, value: Buffer.from(args.name), timestamp: session.startMs }],
      { ...identity, baseSequence, attributes },
    );
    const topics = [{ ...topicRef(session), partitions: [{ index: args.index, records }] }];
    const response = await session.send("Produce", args.version, {
      ...identity,
      acks: -1,
      timeoutMs,
      topics,
    });
    if (response?.topics[0]?.partitions[0]?.errorCode === ErrorCode.NONE)
      sequences.set(key, baseSequence + 1);
  },
);

const commitOffset = command(
  "CommitOffset",
  {
    api: mostly("TxnOffsetCommit", "OffsetCommit"),
    version: versionOf("TxnOffsetCommit"),
    ...caller,
    suffix: mostly("t", "missing"),
    partitionIndex: partition,
    committedOffset: fc.nat(100),
    generationIdOrMemberEpoch: mostly(-1, 1),
  },
  (session, args) =>
    session.send(args.api, args.api === "OffsetCommit" ? 9 : args.version, {
      ...args,
      ...identify(session, args),
      topics: [{ ...topicRef(session, args.suffix), partitions: [args] }],
    }),
);

const end = command(
  "EndTxn",
  { version: versionOf("EndTxn"), ...caller, committed: fc.boolean() },
  async (session, args) => {
    adopt(
      session,
      args.name,
      await session.send("EndTxn", args.version, { ...args, ...identify(session, args) }),
    );
    await awaitMarkers(session, args.name);
  },
);

/** An operator's abort. Coordinator epoch -1 is valid only before the producer's first marker. */
const writeMarker = command(
  "WriteTxnMarkers",
  {
    version: versionOf("WriteTxnMarkers"),
    name: caller.name,
    variant: mostly("valid", "old-epoch"),
    partitionIndexes: mostly([0], [1, 2]),
  },
  (session, args) =>
    session.send("WriteTxnMarkers", args.version, {
      markers: [
        {
          ...identify(session, args),
          coordinatorEpoch: -1,
          topics: [{ ...args, ...topicRef(session) }],
        },
      ],
    }),
);

const read = command("Read", { partition, isolationLevel: mostly(1, 0) }, async (session, args) => {
  const partitions = [
    { ...args, partitionIndex: args.partition, timestamp: -1, partitionMaxBytes: 1 << 20 },
  ];
  const request = { ...args, replicaId: -1, topics: [{ ...topicRef(session), partitions }] };
  await session.send("ListOffsets", 9, request);
  await session.send("Fetch", 12, request);
});

const fetchOffsets = command(
  "OffsetFetch",
  { requireStable: fc.boolean(), isAll: fc.boolean() },
  (session, args) =>
    session.send("OffsetFetch", 7, {
      ...args,
      groupId: session.prefix,
      topics: args.isAll ? null : [{ ...topicRef(session), partitionIndexes: [0, 1] }],
    }),
);

const describe = command(
  "Describe",
  { others: mostly([], [""], ["missing"]) },
  async (session, { others }) => {
    await session.send("DescribeTransactions", 0, {
      transactionalIds: [...names.map((name) => session.prefix + name), ...others],
    });
    await session.send("DescribeProducers", 0, {
      topics: [{ ...topicRef(session), partitionIndexes: [0, 1, 2] }],
    });
  },
);

const list = command(
  "ListTransactions",
  {
    version: versionOf("ListTransactions"),
    stateFilters: fc.subarray(["Ongoing", "Empty", "CompleteAbort", "Dead", "ongoing"]),
    durationFilter: mostly(-1, 600_000),
    transactionalIdPattern: fc.constantFrom(null, "", ".*a", "a", "("),
  },
  (session, args) =>
    session.send("ListTransactions", args.version, {
      ...args,
      producerIdFilters: names.map((name) => session.state(Producers)[name].producerId),
    }),
);

export const transactionFamily: Family = {
  name: "transactions",
  description:
    "Both transaction protocols with requests out of order and stale epochs; transactional offsets; `read_committed`; transaction administration",
  weight: 4,
  setup: command("CreateTopic", {}, async (session) => {
    await createTopic(session);
    // Creates the group, which Pyralog would not keep for an aborted offset alone.
    await session.send("OffsetCommit", 9, {
      groupId: session.prefix,
      topics: [{ ...topicRef(session), partitions: [{}] }],
    });
    for (const name of names) await initProducer(session, name, 5, {});
  }),
  commands: weighted(
    [2, init],
    [4, addPartitions],
    [2, addOffsets],
    [8, produce],
    [5, commitOffset],
    [6, end],
    [1, writeMarker],
    [4, read],
    [3, fetchOffsets],
    [2, describe],
    [1, list],
  ),
  async cleanUp(session) {
    for (const name of names) await initProducer(session, name, 5, {});
    await session.query("DeleteGroups", 2, { groupsNames: [session.prefix] });
    await deleteTopics(session);
  },
};
