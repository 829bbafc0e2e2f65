// Incremental fetches skip idle partitions, and a client cannot tell.

import { expect, spyOn, test } from "bun:test";
import type { FetchRequest, FetchResponse } from "../../../proto/kafka/01_fetch.ts";
import type { Acl } from "../../../src/contracts/access/acls.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { noTopicId } from "../../../src/base/ids.ts";
import { followerFetchIdleMs, leaderContactTimeoutMs } from "../../../src/limits/limits.ts";
import type { Call } from "../../../src/contracts/host/node_contract.ts";
import { SimRandom } from "../random.ts";
import { ScriptedCluster, type ScriptedNode, type ScriptedOptions } from "../scripted.ts";
import { baseOffsets, batchOf, fetchRequest, produceBatch } from "./data_requests.ts";
import { begin, leaderOf, slotOf, TestProducer } from "./transaction_requests.ts";

/** A fetch session on topic "t". Every batch in these tests has one record. */
class Session {
  readonly node: ScriptedNode;
  id = 0;
  /** Apply to every request. */
  options: Partial<FetchRequest> = {};
  clientAddress = "10.0.0.1";
  #epoch = 0;
  #call: Call | null = null;
  readonly #changes = new Map<number, { offset: number; epoch: number } | null>();

  constructor(node: ScriptedNode, partitions: number, rackId = "") {
    this.node = node;
    this.options = { rackId };
    for (let index = 0; index < partitions; index += 1) this.seek(index, 0);
    // The first fetch creates the session, and the second finds its idle partitions.
    for (let i = 0; i < 2; i += 1) this.fetch();
  }

  seek(index: number, offset: number, epoch = -1): void {
    this.#changes.set(index, { offset, epoch });
  }

  forget(index: number): void {
    this.#changes.set(index, null);
  }

  /** Does nothing while a fetch is in flight. */
  send(options: Partial<FetchRequest> = {}, quotaBytes = Infinity): void {
    if (this.#call !== null) return;
    const changes = [...this.#changes];
    this.#changes.clear();
    const forgotten = changes.filter(([, to]) => to === null).map(([index]) => index);
    this.#call = this.node.send("Fetch", 12, {
      ...fetchRequest(0, { ...this.options, ...options }),
      sessionId: this.id,
      sessionEpoch: this.#epoch++,
      topics: changes.flatMap<object>(([index, to]) =>
        to === null ? [] : fetchRequest(to.offset, { index, epoch: to.epoch }).topics,
      ),
      forgottenTopicsData: [{ topic: "t", topicId: noTopicId, partitions: forgotten }],
    });
    Object.assign(this.#call, {
      principal: "User:reader",
      clientAddress: this.clientAddress,
      quotaBytes,
    });
  }

  /** Returns the partitions of the response, if there is one, and advances like a consumer. */
  receive() {
    this.node.runUntilIdle();
    const response =
      this.#call === null ? undefined : this.node.responseTo<FetchResponse>(this.#call);
    if (response === undefined) return undefined;
    expect(response.errorCode).toBe(ErrorCode.NONE);
    this.#call = null;
    this.id = response.sessionId;
    return response.responses
      .flatMap(({ partitions }) => partitions)
      .map(({ records, ...result }) => {
        const offsets = baseOffsets(records);
        const index = result.partitionIndex;
        if (offsets.length > 0) this.seek(index, Math.max(...offsets) + 1);
        else if (result.errorCode === ErrorCode.OFFSET_OUT_OF_RANGE)
          this.seek(index, result.logStartOffset);
        else if (result.errorCode === ErrorCode.FENCED_LEADER_EPOCH) this.seek(index, 0);
        return { ...result, offsets };
      });
  }

  fetch(options: Partial<FetchRequest> = {}) {
    this.send(options);
    return this.receive();
  }
}

const allowAll: Acl = {
  resourceType: "Topic",
  resourceName: "*",
  patternType: "Literal",
  principal: "User:*",
  host: "*",
  operation: "All",
  permission: "Allow",
};
const denyReader: Acl = {
  ...allowAll,
  principal: "User:reader",
  host: "10.0.0.1",
  permission: "Deny",
};

function startCluster(nodes: number, partitions: number, options: ScriptedOptions = {}) {
  const cluster = new ScriptedCluster(nodes, {
    hasRacks: true,
    authorization: { mode: "on", superUsers: [], allowsUnprotected: true },
    kafka: { "transaction.state.log.num.partitions": "1" },
    ...options,
  });
  cluster.commit({ kind: "create-acls", acls: [allowAll] });
  cluster.createTopic("t", partitions);
  cluster.tick(100);
  return cluster;
}

function produce(cluster: ScriptedCluster, index: number): void {
  produceBatch(leaderOf(cluster, "t", index), batchOf(["v"]), { index });
}

function followerOf(cluster: ScriptedCluster): ScriptedNode {
  return cluster.node((leaderOf(cluster, "t").settings.nodeId % cluster.nodes.size) + 1);
}

test.each([1, 3])("fetch sessions: idle partitions add no work to a fetch (%d nodes)", (nodes) => {
  const countCalls = (partitions: number): number[] => {
    const cluster = startCluster(nodes, partitions);
    const session = new Session(followerOf(cluster), partitions, "elsewhere");
    const { access, image, fetches } = session.node.node.broker;
    const spies = [spyOn(access, "check"), spyOn(image, "isTransactional")];
    for (let offset = 0; offset < 10; offset += 1) {
      expect(session.fetch({ maxWaitMs: 500 })).toBeUndefined();
      expect(fetches.sessions.get(session.id)?.active.size).toBe(0);
      produce(cluster, 0);
      cluster.tick(20);
      expect(session.receive()).toMatchObject([{ offsets: [offset] }]);
    }
    return spies.map(({ mock }) => mock.calls.length);
  };
  const baseline = countCalls(1);
  expect(baseline).not.toContain(0);
  expect(countCalls(200)).toEqual(baseline);
});

test("fetch sessions: partitions take turns under max_bytes, whichever changed first", () => {
  const cluster = startCluster(1, 4);
  const session = new Session(cluster.node(1), 4);
  for (const index of [3, 3, 0, 0, 2, 2]) produce(cluster, index);
  const served = Array.from({ length: 6 }, () =>
    Number(
      session.fetch({ maxBytes: 1 })?.find(({ offsets }) => offsets.length > 0)?.partitionIndex,
    ),
  );
  expect(served).toEqual([0, 2, 3, 0, 2, 3]);
});

test("fetch sessions: a long poll outlives its session, and leaves nothing behind", () => {
  const cluster = startCluster(1, 2);
  const session = new Session(cluster.node(1), 2);
  session.fetch({ maxWaitMs: 500 });
  const { fetches } = session.node.node.broker;
  fetches.sessions.close(session.id);
  produce(cluster, 1);
  expect(session.receive()).toMatchObject([{ partitionIndex: 1, offsets: [0] }]);
  expect(fetches.hasWaiters(slotOf(cluster, "t"))).toBe(false);
});

test("fetch sessions: a follower probes the leader only while the session is in use", () => {
  const cluster = startCluster(3, 1);
  const session = new Session(followerOf(cluster), 1, "elsewhere");
  cluster.tick(2 * followerFetchIdleMs, 1_000);
  expect(session.node.node.broker.fetches.hasWaiters(slotOf(cluster, "t"))).toBe(false);
  produce(cluster, 0);
  cluster.tick(20);
  expect(session.fetch()).toMatchObject([{ offsets: [0] }]);
  expect(session.fetch()).toEqual([]);
  cluster.partition(leaderOf(cluster, "t").settings.nodeId, session.node.settings.nodeId);
  cluster.tick(2 * leaderContactTimeoutMs);
  expect(session.fetch()).toMatchObject([{ errorCode: ErrorCode.OFFSET_NOT_AVAILABLE }]);
});

const partitionCount = 5;

/** Events in the cluster. An event that starts a fault returns the function that ends it. */
function clusterEvents(cluster: ScriptedCluster, random: SimRandom): (() => unknown)[] {
  const pick = (): number => random.below(partitionCount);
  begin(cluster.node(1), "FindCoordinator", 3, { keyType: 1 })();
  const producer = new TestProducer(cluster, 2);
  const events = [
    () => {
      producer.init();
      producer.produce(pick());
      return () => producer.end(random.pick(["commit", "abort"] as const));
    },
    () => {
      const partitionIndex = pick();
      const topics = [{ name: "t", partitions: [{ partitionIndex, offset: -1 }] }];
      begin(leaderOf(cluster, "t", partitionIndex), "DeleteRecords", 1, { topics });
    },
    () => {
      cluster.commit({ kind: "create-acls", acls: [denyReader] });
      return () => cluster.commit({ kind: "delete-acls", filters: [denyReader] });
    },
    () => {
      begin(cluster.node(1), "DeleteTopics", 4, { topicNames: ["t"], timeoutMs: 1000 })();
      cluster.createTopic("t", partitionCount);
    },
  ];
  if (cluster.nodes.size === 1) return events;
  return [
    ...events,
    () => {
      const id = 1 + random.below(cluster.nodes.size);
      cluster.fence(id);
      return () => cluster.unfence(id);
    },
    () => {
      cluster.partition(1, 2);
      return () => cluster.heal();
    },
  ];
}

/** Returns a random change to a client's next requests. */
function clientChange(cluster: ScriptedCluster, random: SimRandom): (session: Session) => unknown {
  const index = random.below(partitionCount);
  const offset = random.below(4);
  const epoch = cluster.image.epochOf(slotOf(cluster, "t", index));
  const clientAddress = random.pick(["10.0.0.1", "10.0.0.2"]);
  const option = random.pick([
    { isolationLevel: random.below(2) },
    { rackId: random.pick(["", "r1", "r2", "elsewhere"]) },
  ]);
  return random.pick<(session: Session) => unknown>([
    (session) => session.seek(index, offset),
    (session) => session.seek(index, offset, epoch),
    // A session without partitions would be closed.
    (session) => session.forget(Math.max(1, index)),
    (session) => Object.assign(session, { clientAddress }),
    (session) => Object.assign(session.options, option),
  ]);
}

test.each([
  [1, "per_partition"],
  [3, "per_partition"],
  [5, "per_record_coordinator"],
] as const)(
  "fetch sessions: responses equal a full evaluation (%d nodes, %s)",
  (nodes, strategy) => {
    for (let seed = 1; seed <= 3; seed += 1) {
      const random = new SimRandom(seed);
      const cluster = startCluster(nodes, partitionCount, { strategy });
      const events = clusterEvents(cluster, random);
      const open = (): Session => new Session(cluster.node(1), partitionCount, "elsewhere");
      const actual = open();
      const reference = open();
      const { sessions } = actual.node.node.broker.fetches;
      // The two fetches would wait for different barriers, and so see different high watermarks.
      actual.node.node.broker.metadataBarrier.wait = (then) => then(true);
      // The cache still serves this session, but it never has idle partitions again.
      sessions.get(reference.id)?.close();
      let endFault: unknown;
      let stepsWithIdle = 0;
      for (let step = 0; step < 1_000; step += 1) {
        const dice = random.below(20);
        if (dice < 1)
          endFault = typeof endFault === "function" ? void endFault() : random.pick(events)();
        else if (dice < 3) [actual, reference].forEach(clientChange(cluster, random));
        else if (dice < 7) produce(cluster, random.below(partitionCount));
        else if (dice < 11) cluster.tick(random.pick([10, 50, 300]), 50);
        else {
          const limits = {
            maxWaitMs: random.pick([0, 200]),
            minBytes: random.pick([1, 1, 150]),
            maxBytes: random.pick([1, 200, 1 << 20]),
          };
          const quotaBytes = random.below(20) === 0 ? 0 : Infinity;
          for (const session of [actual, reference]) session.send(limits, quotaBytes);
        }
        const message = `seed ${seed}, step ${step} differs from a full evaluation`;
        expect(actual.receive(), message).toEqual(reference.receive());
        const cached = sessions.get(actual.id);
        if (cached?.active.size !== cached?.parts.size) stepsWithIdle += 1;
      }
      expect(stepsWithIdle).toBeGreaterThan(300);
    }
  },
);
