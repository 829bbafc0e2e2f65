// A queue's leader loads, keeps and drops its state while its partition or its coordinator is unavailable.

import { expect, spyOn, test } from "bun:test";
import { ErrorCode } from "../../../src/base/error_code.ts";
import type { Slot } from "../../../src/base/ids.ts";
import { QueueConfig, ShareSessionEpoch } from "../../../src/contracts/log/share.ts";
import { shareCodec } from "../../../src/core/coordinator/groups.ts";
import { lookupQueueMsMax, lookupsPerOwnerMax } from "../../../src/limits/limits.ts";
import { ownerOf } from "../../../src/limits/memory_plan.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { ScriptedCluster, type ScriptedNode } from "../scripted.ts";
import { deleteTopic } from "./coordinator_faults.ts";
import { batchOf, record } from "./data_requests.ts";
import { dropStates, failProposals, loadedCountOf } from "./queue_fault_fixture.ts";
import {
  acquiredIn,
  ask,
  coordinatorOf,
  declare,
  declareWith,
  earliest,
  enqueue,
  holdMessages,
  otherPartition,
  progressOf,
  startQueue,
  Worker,
} from "./share_requests.ts";
import { slotOf } from "./transaction_requests.ts";

const { NONE, NOT_LEADER_OR_FOLLOWER } = ErrorCode;
const sessionless = { shareSessionEpoch: ShareSessionEpoch.sessionless };
const lastHour = { [QueueConfig.offsetReset]: "by_duration:PT1H" };

function codeOf(response: ReturnType<Worker["fetch"]>) {
  return response.responses[0]?.partitions[0]?.errorCode;
}

/** One job in a partition that the coordinator does not lead. */
function startApart() {
  const cluster = startQueue(earliest, 3);
  const index = otherPartition(cluster);
  enqueue(cluster, 1, index);
  return { cluster, index, worker: new Worker(cluster, "a", index) };
}

test("share loads: a fetch is sent elsewhere if its partition cannot be opened", () => {
  const { worker } = startApart();
  {
    using opens = spyOn(worker.node.node.broker.partitions, "whenOpen");
    opens.mockImplementation((_, done) => done(NOT_LEADER_OR_FOLLOWER));
    expect(codeOf(worker.fetch(sessionless))).toBe(NOT_LEADER_OR_FOLLOWER);
    expect([opens.mock.calls.length, loadedCountOf(worker.node)]).toEqual([2, 0]);
  }
  expect(worker.take()).toBe("0-0");
});

test("share loads: a leader that is deposed before its partition has opened sends no last save", () => {
  const { cluster, index, worker } = startApart();
  const { partitions, shares } = worker.node.node.broker;
  const opens = spyOn(partitions, "whenOpen").mockImplementation(() => {});
  const poll = worker.startFetch();
  const waiters = opens.mock.calls.map(([, done]) => done);
  opens.mockRestore();
  const messages = holdMessages(worker.node);
  cluster.fence(worker.node.machine.id);
  for (const done of waiters) done(NOT_LEADER_OR_FOLLOWER);
  expect(codeOf(worker.await(poll))).toBe(NOT_LEADER_OR_FOLLOWER);
  expect([messages.held, shares.loaded.retiringCount]).toEqual([[], 0]);
  expect(new Worker(cluster, "b", index).take()).toBe("0-0");
});

test("share loads: the next leader does not wait for one that was deposed during its load", () => {
  const { cluster, index, worker } = startApart();
  expect([worker.take(), worker.settle(0, 0, "release")]).toEqual(["0-0", NONE]);
  dropStates(worker.node);
  const responses = holdMessages(coordinatorOf(cluster));
  worker.startFetch();
  responses.stop();
  const { id } = worker.node.machine;
  cluster.fence(id);
  cluster.unfence(id);
  const { wall } = cluster;
  expect(new Worker(cluster, "b", index).take()).toBe("0-0#2");
  expect(cluster.wall - wall).toBeLessThan(1000);
});

test("share loads: a fetch fails while the coordinator's topic cannot be created", () => {
  const cluster = new ScriptedCluster(1, { kafka: { "offsets.topic.num.partitions": "1" } });
  cluster.createTopic("t", 1);
  const worker = new Worker(cluster, "a");
  {
    using _failing = failProposals(worker.node, /__consumer_offsets/);
    expect(codeOf(worker.fetch(sessionless))).toBe(NOT_LEADER_OR_FOLLOWER);
  }
  expect(codeOf(worker.fetch(sessionless))).toBe(NONE);
});

test("share loads: an unused state is dropped, but only once its last change is stored", () => {
  const cluster = startQueue();
  enqueue(cluster, 1);
  const worker = new Worker(cluster, "a");
  const groupsAfterPause = () => {
    cluster.tick(301_000, 301_000);
    return [...worker.node.node.broker.shares.loaded.byGroup.keys()];
  };
  expect(worker.take()).toBe("0-0");
  expect([groupsAfterPause(), groupsAfterPause()]).toEqual([["g"], []]);
  expect(worker.take()).toBe("0-0#2");
});

test("share loads: a start by duration skips a batch whose recent record is deleted", () => {
  const cluster = startQueue(lastHour);
  enqueue(cluster, buildBatch([record("deleted", cluster.wall), record("old", 1)]));
  enqueue(cluster, batchOf(["recent"], {}, cluster.wall));
  const topics = [{ name: "t", partitions: [{ partitionIndex: 0, offset: 1 }] }];
  ask(cluster.node(1), "DeleteRecords", { topics, timeoutMs: 1000 });
  expect(new Worker(cluster, "a").take()).toBe("2-2");
});

/** Takes all lookups of the test's client, and returns the function that ends them. */
function occupyLookups(node: ScriptedNode): () => void {
  let end = (): void => {};
  const start = (release: () => void) => void (end = release);
  const owner = ownerOf(node.createCall("Metadata", 0, {}, 1));
  node.node.broker.clientLookups.addFor(owner, 1, { weight: lookupsPerOwnerMax, start, fail() {} });
  return () => end();
}

test("share loads: a search for the start that has waited too long fails, and skips no job", () => {
  const cluster = startQueue(lastHour);
  enqueue(cluster, batchOf(["job"], {}, cluster.wall));
  const worker = new Worker(cluster, "a");
  const release = occupyLookups(worker.node);
  using searches = spyOn(worker.node.node.broker.partitions.timeLookups, "find");
  worker.startFetch(sessionless);
  cluster.tick(lookupQueueMsMax, 1000);
  worker.node.disconnect(worker.connection);
  release();
  expect([searches.mock.calls.length, loadedCountOf(worker.node)]).toEqual([0, 0]);
  expect(new Worker(cluster, "b").take()).toBe("0-0");
});

test("share loads: a search for the start does not begin after its topic's deletion", () => {
  const cluster = startQueue(lastHour);
  enqueue(cluster, batchOf(["job"], {}, cluster.wall));
  const worker = new Worker(cluster, "a");
  const release = occupyLookups(worker.node);
  using searches = spyOn(worker.node.node.broker.partitions.timeLookups, "find");
  const poll = worker.startFetch();
  deleteTopic(cluster);
  expect(codeOf(worker.await(poll))).toBe(ErrorCode.UNKNOWN_TOPIC_ID);
  release();
  expect(searches).not.toHaveBeenCalled();
});

/** Passes a share message to the node, as if the coordinator had sent it. */
function receive(node: ScriptedNode, slot: Slot, body: Uint8Array): void {
  const { cluster } = node;
  const message = { kind: "share", slot, body } as const;
  node.node.broker.begin(node);
  node.node.broker.shares.messages.share?.(coordinatorOf(cluster).machine.id, message);
  cluster.tick(50, 50);
}

test("share messages: a malformed one is logged, and changes nothing", () => {
  const { cluster, index, worker } = startApart();
  receive(worker.node, slotOf(cluster, "t", index), Uint8Array.of(255));
  expect(worker.node.logs).toContainEqual({ level: "error", event: "peer-message-malformed" });
  expect(worker.take()).toBe("0-0");
});

test("share messages: the grant of an earlier claim does not start a last suspect", () => {
  const { cluster, index, worker } = startApart();
  declareWith(cluster, { [QueueConfig.attempts]: "2", [QueueConfig.backoffMs]: "0" });
  expect(worker.take()).toBe("0-0");
  const responses = holdMessages(coordinatorOf(cluster));
  worker.node.disconnect(worker.connection);
  const grant = { kind: "share-turn", group: "g", claim: 99, isGranted: true } as const;
  receive(worker.node, slotOf(cluster, "t", index), shareCodec.encode(grant));
  const [loaded] = worker.node.node.broker.shares.loaded.all();
  expect(loaded?.state).toMatchObject({ needsTurn: true, isolatedCount: 0 });
  responses.stop();
  responses.deliver();
  expect(acquiredIn(new Worker(cluster, "b", index).fetch({ maxWaitMs: 1000 }))).toBe("0-0#2");
});

/** A declared queue with one expired job, whose leader asks for its hold ten times a second. */
function startExpired() {
  const kafka = { "log.retention.check.interval.ms": "100", "log.retention.ms": "10000" };
  const cluster = startQueue({}, 3, { kafka });
  declare(cluster);
  const index = otherPartition(cluster);
  enqueue(cluster, batchOf(["job"], {}, 1), index);
  return { cluster, index };
}

test("holds: a coordinator that is still loading lets retention delete nothing", () => {
  const { cluster, index } = startExpired();
  const busy = spyOn(coordinatorOf(cluster).node.broker.groups, "execute");
  busy.mockImplementation((_group, _plan, done) =>
    done(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, null, null as never),
  );
  cluster.tick(7000, 100);
  expect(busy).toHaveBeenCalled();
  busy.mockRestore();
  expect(new Worker(cluster, "a", index).take()).toBe("0-0");
});

test("holds: a request about a topic that was deleted meanwhile gets no response", () => {
  const { cluster, index } = startExpired();
  const node = coordinatorOf(cluster);
  const slot = slotOf(cluster, "t", index);
  deleteTopic(cluster);
  using sends = spyOn(node.node.broker.partitions.peers, "send");
  receive(node, slot, shareCodec.encode({ kind: "share-find-holder", request: 1, group: "g" }));
  expect(sends.mock.calls.filter(([, { kind }]) => kind === "share")).toEqual([]);
});

test("share progress: a deleted topic is left out while its state waits to be removed", () => {
  const { cluster, index, worker } = startApart();
  expect([worker.take(), progressOf(cluster, index)?.inFlight]).toEqual(["0-0", 1]);
  using _noScan = spyOn(coordinatorOf(cluster).node.broker.work, "runJob").mockReturnValue();
  deleteTopic(cluster);
  expect(progressOf(cluster, index)).toBeUndefined();
});
