import { describe, expect, test } from "bun:test";
import * as fc from "fast-check";
import type { Command, Outcome, TopicToCreate } from "../../contracts/host/commands.ts";
import { ErrorCode } from "../../base/error_code.ts";
import {
  memberId,
  nodeId,
  noTopicId,
  offset,
  partitionIndex,
  toLogPosition,
  type LogPosition,
} from "../../base/ids.ts";
import { noLinks } from "../../base/link_progress.ts";
import {
  frameOverheadBytes,
  metadataSnapshotBytesMax,
  proposalsMax,
  proposalWaitMs,
  proposalRetryMs,
  rejoinHoldMs,
  metadataLogBytesMin,
  partitionWeight,
  planningWorkPerTick,
} from "../../limits/limits.ts";
import { planMemory } from "../../limits/memory_plan.ts";
import type { Settings } from "../../contracts/host/settings.ts";
import { featureLevelMax, ClusterImage, ConfigResource } from "../metadata/metadata.ts";
import { readMetadata } from "../../wire/metadata_records.ts";
import { isRejected } from "../../wire/rejection.ts";
import { planForMetadata } from "../../../test/harness/metadata_limit.ts";
import {
  type ControlEffects,
  type ControlInput,
  controlLimits,
  controlLimitsOf,
  ControlNode,
  type PeerEndpoint,
  type ControlOptions,
} from "./controller.ts";
import { type ControlMessage, encodeControl } from "./control_codec.ts";
import { encodeImage, replay, snapshotBatches } from "./image_codec.ts";
import { readSnapshot, snapshotBytes } from "./raft_values.ts";
import { Snapshots } from "./snapshots.ts";

const settings: Settings = {
  nodeId: nodeId(1),
  clusterId: "AAAAAAAAAAAAAAAAAAAAAQ",
  bootId: 1,
  segmentBytes: 64 * 1024 * 1024,
  version: "0.0.0-test",
  durability: "fsync",
  replicationFactor: 1,
  writeQuorum: 1,
  copysetStrategy: "per_partition",
  kafka: new Map(),
  seed: [1, 2, 3, 4],
};

const options: ControlOptions = {
  member: memberId("d"),
  hasPeers: false,
  isReplacement: false,
  address: () => ({ host: "", port: 0 }),
  dataAgeMs: () => 0,
  dataIndex: () => 0,
  diskWaitMs: () => 0,
  silentPeerCount: () => 0,
  electionTimeoutMs: 500,
  heartbeatMs: 50,
  rebuildDelayMs: 600_000,
  pauseGraceMs: 0,
  pollHost: () => false,
  linkMeter: () => noLinks,
  limits: { ...controlLimits, sliceBytes: Infinity },
};

const register: Extract<Command, { kind: "register" }> = {
  kind: "register",
  node: nodeId(1),
  host: "h",
  port: 1,
  listeners: [],
  bootstrapUsers: [],
  peerHost: "127.0.0.1",
  peerPort: 0,
  dataPort: 0,
  machine: -1,
  isCoordinatorOnly: false,
  rack: null,
  version: "test",
  featureLevelMax,
  fileDefaults: null,
  failedBoot: 0,
  lostCache: false,
  isReplacement: false,
  bootId: 1,
  diskId: "d",
  bootCount: 1,
  logPosition: 0,
  clusterId: settings.clusterId,
};

function create(name: string, partitions = 1, configs: TopicToCreate["configs"] = []): Command {
  const topic = {
    name,
    partitions,
    replicationFactor: 1,
    assignments: [],
    configs,
    internal: false,
  };
  return { kind: "create-topics", topics: [topic], validateOnly: false };
}

/** A control node with an in-memory journal. The test decides when writes become durable. */
class ControllerFixture {
  readonly node: ControlNode;
  readonly log: { readonly offset: number; readonly batch: Uint8Array }[] = [];
  /** What the data thread received, in order: metadata, or the outcome of a request. */
  readonly delivered: ("metadata" | number)[] = [];
  readonly outcomes = new Map<number, Outcome>();
  readonly committed: Uint8Array[] = [];
  readonly snapshots: { readonly index: number; readonly bytes: Uint8Array }[] = [];
  /** The durable snapshot. */
  snapshot: Uint8Array | null = null;
  readonly trims: number[] = [];
  readonly fatals: string[] = [];
  known: readonly PeerEndpoint[] = [];
  credit = 64 * 1024 * 1024;
  #tail = 0;
  #now = 0;

  readonly #effects: ControlEffects = {
    append: (offset, batch): LogPosition => {
      this.#tail += batch.byteLength + frameOverheadBytes;
      this.log.push({ offset, batch: new Uint8Array(batch) });
      return toLogPosition(this.#tail);
    },
    committed: (batches) => {
      this.delivered.push("metadata");
      this.committed.push(new Uint8Array(batches));
    },
    outcome: (request, outcome) => {
      this.delivered.push(request);
      this.outcomes.set(request, outcome);
    },
    snapshot: (index, bytes) => void this.snapshots.push({ index, bytes }),
    readSnapshot: () => this.snapshot,
    trim: (offset) => void this.trims.push(offset),
    send: () => {},
    setPeers: (nodes) => void (this.known = nodes),
    log: () => {},
    fatal: (event) => void this.fatals.push(event),
  };

  constructor(limits = options.limits, nodeSettings = settings) {
    this.node = new ControlNode(nodeSettings, { ...options, limits });
  }

  /** Starts a new node from an existing journal and snapshot. */
  static restart(
    log: readonly Uint8Array[],
    snapshot: Uint8Array | null = null,
  ): ControllerFixture {
    const fixture = new ControllerFixture();
    fixture.snapshot = snapshot;
    if (snapshot !== null) fixture.step({ kind: "snapshot-read", bytes: snapshot });
    for (const batches of log) fixture.step({ kind: "replay", batches });
    fixture.progress();
    fixture.step({ kind: "start" });
    fixture.syncAll();
    return fixture;
  }

  get tail(): number {
    return this.#tail;
  }
  get written(): readonly Uint8Array[] {
    return this.log.map((each) => each.batch);
  }
  step(input: ControlInput): void {
    this.node.step(input, this.#effects);
  }
  propose(request: number, command: Command): void {
    this.step({ kind: "propose", request, command });
  }
  progress(durable: number = this.#tail): void {
    const { credit } = this;
    const written = toLogPosition(this.#tail);
    this.step({ kind: "appended", written, durable: toLogPosition(durable), credit });
  }
  /** Syncs until no more writes follow. The vote must be durable before the leader appends. */
  syncAll(): void {
    for (let tail = -1; tail < this.#tail;) {
      tail = this.#tail;
      this.progress();
    }
  }
  tick(ms: number): void {
    this.#now += ms;
    this.step({ kind: "tick", now: this.#now, wall: 1_700_000_000_000 + this.#now });
  }
  receive(from: number, message: ControlMessage): void {
    this.step({ kind: "frame", from: nodeId(from), bytes: encodeControl(message) });
  }
  snapshotDone(): void {
    const { index, bytes } = this.snapshots.at(-1) ?? { index: 0, bytes: null };
    this.snapshot = bytes;
    this.step({ kind: "snapshot-done", index });
  }
  snapshotFailed(): void {
    this.step({ kind: "snapshot-failed", index: this.snapshots.at(-1)?.index ?? 0 });
  }
  start(): this {
    if (this.log.length === 0) {
      this.progress();
      this.step({ kind: "start" });
    }
    this.propose(0, register);
    this.syncAll();
    this.delivered.length = 0;
    return this;
  }
  /** Creates a topic and deletes it. */
  churn(partitions: number): void {
    this.propose(1, create("churn", partitions));
    const topic = this.node.image.topicByName("churn")?.id ?? noTopicId;
    this.propose(2, { kind: "delete-topics", topics: [topic] });
    this.progress();
  }
  addEntries(count: number): void {
    for (let i = 0; i < count; i += 1) {
      this.propose(1, { kind: "allocate-producer-ids", count: 1 });
      this.progress();
    }
  }
  /** Grows the log by at least `bytes`, using trims of a nonexistent topic. */
  grow(bytes: number): void {
    const trims = Array.from({ length: 500 }, (_, i) => ({
      topic: noTopicId,
      partition: partitionIndex(i),
      offset: offset(1),
      intoBatch: 0,
      target: 0,
    }));
    let addedBytes = 0;
    while (addedBytes < bytes) {
      this.propose(1_000_000, { kind: "trim", trims });
      const length = this.log.at(-1)?.batch.byteLength ?? 0;
      addedBytes += length;
      if (addedBytes < bytes) this.progress();
    }
  }
}

function snapshotOf(image: ClusterImage): Uint8Array {
  return snapshotBatches(image, 0);
}

/** The image that a data thread builds from these batches. */
function imageOf(batches: readonly Uint8Array[]): ClusterImage {
  const image = new ClusterImage(settings);
  for (const each of batches)
    expect(readMetadata(each, (record, index) => void image.apply(record, index))).toBeNull();
  return image;
}

describe("controller", () => {
  test("a proposal completes once it is durable, after its metadata is delivered", () => {
    const fixture = new ControllerFixture().start();
    fixture.propose(1, create("a"));
    fixture.progress(fixture.tail - 1);
    expect(fixture.delivered).toEqual([]);
    fixture.progress();
    expect(fixture.delivered).toEqual(["metadata", 1]);
    expect(fixture.outcomes.get(1)).toMatchObject({ topics: [{ code: 0 }] });
    expect(fixture.node.isIdle).toBe(true);
  });

  test("proposals see uncommitted entries, and one sync commits them all", () => {
    const fixture = new ControllerFixture().start();
    const before = fixture.log.length;
    for (const request of [1, 2, 3])
      fixture.propose(request, create(request === 2 ? "a" : `a${request}`));
    fixture.propose(4, create("a"));
    expect(fixture.log.length).toBe(before + 3);
    fixture.progress();
    expect(fixture.delivered).toEqual(["metadata", 1, "metadata", 2, "metadata", 3, 4]);
    expect(fixture.outcomes.get(4)).toMatchObject({
      topics: [{ code: ErrorCode.TOPIC_ALREADY_EXISTS }],
    });
  });

  test("unregistering the running controller fails immediately", () => {
    const fixture = new ControllerFixture().start();
    fixture.propose(1, { kind: "unregister", node: nodeId(1), force: false });
    expect(fixture.outcomes.get(1)).toMatchObject({ result: { code: ErrorCode.INVALID_REQUEST } });
    expect(fixture.node.isIdle).toBe(true);
  });

  const second = { ...register, node: nodeId(2), diskId: "e", bootId: 7, peerPort: 20 } as const;

  test("both addresses of a moved node are tried until it registers again", () => {
    const fixture = new ControllerFixture().start();
    fixture.propose(1, second);
    fixture.progress();
    const ports = (): readonly number[] => fixture.known.map(({ port }) => port);
    expect(ports()).toEqual([20]);
    fixture.receive(2, {
      kind: "greeting",
      isReplacement: false,
      host: "127.0.0.1",
      port: 21,
      clusterId: "",
      seen: [],
    });
    expect(ports()).toEqual([20, 21]);
    fixture.propose(2, { ...second, bootId: 8, peerPort: 22 });
    fixture.progress();
    expect(ports()).toEqual([22]);
  });

  test("only heartbeats from the registered process unfence a node", () => {
    const fixture = new ControllerFixture().start();
    fixture.propose(1, second);
    fixture.progress();
    const heartbeatFor = (ms: number, bootId: number): void => {
      for (let elapsed = 0; elapsed < ms; elapsed += 50) {
        fixture.receive(2, {
          kind: "node-heartbeat",
          bootId,
          dataAgeMs: 0,
          diskWaitMs: 0,
          silentPeerCount: 0,
        });
        fixture.tick(50);
        fixture.progress();
      }
    };
    const state = (): string | undefined => fixture.node.image.nodeOf(nodeId(2))?.state;
    fixture.tick(proposalRetryMs);
    fixture.step({ kind: "peer-down", node: nodeId(2), isRejected: true });
    fixture.progress();
    expect(state()).toBe("fenced");
    heartbeatFor(3 * rejoinHoldMs, second.bootId + 1);
    expect(state()).toBe("fenced");
    heartbeatFor(3 * rejoinHoldMs, second.bootId);
    expect(state()).toBe("active");
  });

  test("an error waits for the entry that caused it to commit", () => {
    const fixture = new ControllerFixture().start();
    fixture.propose(1, create("a"));
    fixture.propose(2, create("a"));
    expect(fixture.delivered).toEqual([]);
    fixture.progress();
    fixture.propose(3, create("a"));
    expect(fixture.delivered).toEqual(["metadata", 1, 2, 3]);
  });

  test("one large dry run is planned per tick, and other commands do not wait for it", () => {
    const fixture = new ControllerFixture().start();
    const topics = Array.from({ length: planningWorkPerTick / 10 }, (_, i) => ({
      name: `${i}`,
      count: 2,
      assignments: null,
    }));
    for (const request of [1, 2, 3])
      fixture.propose(request, { kind: "create-partitions", topics, validateOnly: true, wall: 1 });
    fixture.propose(4, { kind: "allocate-producer-ids", count: 1000 });
    fixture.progress();
    expect(fixture.delivered).toEqual([1, "metadata", 4]);
    fixture.tick(10);
    expect(fixture.delivered).toEqual([1, "metadata", 4, 2]);
  });

  test("proposals wait while the store is full", () => {
    const fixture = new ControllerFixture();
    fixture.credit = 100;
    fixture.progress();
    fixture.step({ kind: "start" });
    fixture.propose(0, register);
    expect(fixture.log.length).toBe(0);
    fixture.credit = 10_000;
    fixture.syncAll();
    expect(fixture.delivered).toEqual(["metadata", 0]);
  });

  test("a proposal that waits for room is not planned again on every input", () => {
    const fixture = new ControllerFixture();
    fixture.credit = 100;
    fixture.progress();
    fixture.step({ kind: "start" });
    let plans = 0;
    const get = (target: Command, key: keyof Command) => {
      if (`${key}` === "peerHost") plans += 1;
      return target[key];
    };
    fixture.propose(0, new Proxy(register, { get }));
    const once = plans;
    for (let request = 1; request < 100; request += 1) fixture.propose(request, create("a"));
    expect([once > 0, plans]).toEqual([true, once]);
  });

  test("a timeout or a full queue fails a proposal with a retriable error", () => {
    const fixture = new ControllerFixture();
    const command: Command = { kind: "allocate-producer-ids", count: 1000 };
    for (let request = 0; request <= proposalsMax; request += 1) fixture.propose(request, command);
    expect(fixture.delivered).toEqual([proposalsMax]);
    fixture.tick(proposalWaitMs - 1);
    expect(fixture.delivered.length).toBe(1);
    fixture.tick(1);
    expect(fixture.delivered.length).toBe(1 + proposalsMax);
    expect(fixture.outcomes.get(7)).toMatchObject({
      kind: "rejected",
      result: { code: ErrorCode.REQUEST_TIMED_OUT },
    });
    expect(fixture.node.isIdle).toBe(true);
  });

  test.each([false, true])(
    "a command that exceeds the entry size is rejected (validateOnly: %p)",
    (validateOnly) => {
      const fixture = new ControllerFixture().start();
      const expected = snapshotOf(fixture.node.image);
      const value = "0:1,".repeat(2499).slice(0, -1);
      const topics = Array.from({ length: 1000 }, (_, i) =>
        create(`t${i}`, 1, [{ name: "leader.replication.throttled.replicas", value }]),
      );
      fixture.propose(1, {
        kind: "create-topics",
        topics: topics.flatMap((each) => (each.kind === "create-topics" ? each.topics : [])),
        validateOnly,
      });
      expect(fixture.outcomes.get(1)).toMatchObject({
        kind: "rejected",
        result: { code: ErrorCode.POLICY_VIOLATION },
      });
      expect(snapshotOf(fixture.node.image)).toEqual(expected);
    },
  );

  test("a command with an overlong string is rejected", () => {
    const fixture = new ControllerFixture().start();
    fixture.propose(1, create("x".repeat(32_768)));
    expect(fixture.outcomes.get(1)).toMatchObject({ result: { code: ErrorCode.POLICY_VIOLATION } });
  });

  test("replay rebuilds the same image on the control thread and the data thread", () => {
    const fixture = new ControllerFixture().start();
    fixture.propose(1, create("a", 5));
    fixture.propose(2, create("b"));
    fixture.progress();
    const restarted = ControllerFixture.restart(fixture.written);
    expect(snapshotOf(restarted.node.image)).toEqual(snapshotOf(fixture.node.image));
    expect(snapshotOf(imageOf(restarted.committed))).toEqual(snapshotOf(fixture.node.image));
    expect(snapshotOf(imageOf(fixture.committed))).toEqual(snapshotOf(fixture.node.image));
  });

  test("two starts with the same seed give their topics different ids", () => {
    const ids = [0, 1].map((restarts) => {
      const fixture = new ControllerFixture().start();
      for (let i = 0; i < restarts; i += 1) {
        const next = ControllerFixture.restart(fixture.written).start();
        next.propose(1, create("x"));
        return next.node.image.topicByName("x")?.id;
      }
      fixture.propose(1, create("x"));
      return fixture.node.image.topicByName("x")?.id;
    });
    expect(ids[0]).not.toBe(ids[1]);
  });

  test("a snapshot of the committed state is taken once the log has grown, and the log is trimmed", () => {
    const fixture = new ControllerFixture().start();
    fixture.propose(1, create("t"));
    fixture.grow(metadataLogBytesMin);
    const committed = fixture.tail;
    fixture.propose(3, create("late"));
    expect(fixture.snapshots).toEqual([]);
    fixture.progress(committed);
    expect(fixture.snapshots.length).toBe(1);
    expect(fixture.node.image.topicByName("late")).toBeDefined();
    fixture.snapshotDone();
    const snapshot = readSnapshot(fixture.snapshot ?? new Uint8Array(0));
    const image = isRejected(snapshot) ? null : imageOf([snapshot.state]);
    expect(image?.topicByName("t")).toBeDefined();
    expect(image?.topicByName("late")).toBeUndefined();
    const [firstOffset = 0] = fixture.trims;
    expect(fixture.trims.length).toBe(1);
    fixture.progress();
    const log = fixture.log.filter((each) => each.offset >= firstOffset).map((each) => each.batch);
    const restarted = ControllerFixture.restart(log, fixture.snapshot);
    expect(snapshotOf(restarted.node.image)).toEqual(snapshotOf(fixture.node.image));
    expect(snapshotOf(imageOf(restarted.committed))).toEqual(snapshotOf(fixture.node.image));
  });

  test("a snapshot is built over many ticks, while later commands commit", () => {
    const limits = { ...controlLimits, snapshotAfterBytes: 100_000, sliceBytes: 1000 };
    const fixture = new ControllerFixture(limits).start();
    const createNext = (): void => {
      fixture.propose(1, create(`t${fixture.node.image.topicCount}`, 100));
      fixture.progress();
    };
    while (fixture.node.isIdle) createNext();
    const expected = snapshotOf(fixture.node.image);
    let ticks = 0;
    for (; fixture.snapshots.length === 0; ticks += 1) {
      createNext();
      expect(fixture.outcomes.get(1)).toMatchObject({ topics: [{ code: ErrorCode.NONE }] });
      fixture.tick(10);
    }
    expect(ticks).toBeGreaterThan(15);
    fixture.snapshotDone();
    const snapshot = readSnapshot(fixture.snapshot ?? new Uint8Array(0));
    expect(isRejected(snapshot) ? null : snapshotOf(imageOf([snapshot.state]))).toEqual(expected);
    const copy = imageOf(fixture.node.copyMetadata(fixture.snapshot));
    expect(snapshotOf(copy)).toEqual(snapshotOf(fixture.node.image));
  });

  test("the configs of groups are encoded in slices", () => {
    const image = new ClusterImage(settings);
    const changes = [{ name: "errors.deadletterqueue.topic.name", value: "x".repeat(1000) }];
    for (let i = 1; i <= 1000; i += 1)
      image.apply({ kind: "configs", resource: ConfigResource.group, name: `g${i}`, changes }, i);
    expect([...encodeImage(image, 0, 100_000)].length).toBeGreaterThan(5);
  });

  test("a replay reuses deleted slots, and its slices count partitions", () => {
    const fixture = new ControllerFixture().start();
    for (let i = 0; i < 20; i += 1) fixture.churn(100);
    const image = new ClusterImage(settings);
    const slices = [...replay(image, new Uint8Array(0), fixture.committed, 200 * partitionWeight)];
    expect(slices.length).toBeWithin(19, 21);
    expect([image.index, image.slotCount]).toEqual([fixture.node.image.index, 100]);
  });

  test("created and deleted partitions count toward the next snapshot, also after a restart", () => {
    const fixture = new ControllerFixture().start();
    const partitions = metadataLogBytesMin / partitionWeight / 4;
    fixture.churn(partitions);
    expect(fixture.snapshots.length).toBe(0);
    const restarted = ControllerFixture.restart(fixture.written).start();
    for (const each of [fixture, restarted]) {
      each.churn(partitions);
      expect(each.snapshots.length).toBe(1);
    }
  });

  test("a snapshot is due once as many partitions came and went as the cluster may have", () => {
    const memory = planForMetadata(1_000_000);
    const fixture = new ControllerFixture(options.limits, { ...settings, memory }).start();
    fixture.churn(50);
    expect(fixture.snapshots.length).toBe(0);
    fixture.churn(50);
    expect(fixture.snapshots.length).toBe(1);
  });

  test("small entries count toward the next snapshot by their number", () => {
    const fixture = new ControllerFixture({ ...options.limits, snapshotAfterEntries: 10 }).start();
    fixture.addEntries(8);
    expect(fixture.snapshots.length).toBe(0);
    fixture.addEntries(1);
    expect(fixture.snapshots.length).toBe(1);
  });

  test("a follower that stops during a snapshot transfer delays the next snapshot only so long", () => {
    const raft = { ...options.limits.raft, retainedBytes: 0 };
    const fixture = new ControllerFixture({ ...options.limits, raft, snapshotAfterEntries: 10 });
    fixture.start().addEntries(9);
    fixture.snapshotDone();
    const from = memberId("e");
    const to = options.member;
    fixture.step({ kind: "peer-up", node: nodeId(2), member: from });
    fixture.receive(2, {
      kind: "greeting",
      isReplacement: false,
      host: "h",
      port: 1,
      clusterId: "",
      seen: [],
    });
    fixture.syncAll();
    expect(fixture.node.members.learners).toEqual([from]);
    // The learner has none of the entries.
    for (let index = 20; index > 10; index -= 1) {
      const rejection = { accepted: false, index, hintIndex: 0, hintTerm: 0 };
      fixture.receive(2, { kind: "append-reply", from, to, term: 1, ...rejection });
    }
    fixture.step({ kind: "peer-down", node: nodeId(2), isRejected: true });
    fixture.addEntries(15);
    expect(fixture.snapshots.length).toBe(1);
    fixture.addEntries(5);
    expect(fixture.snapshots.length).toBe(2);
  });

  test("a snapshot that is too large to receive is reported, once", () => {
    const events: string[] = [];
    const store = {
      snapshot() {},
      readSnapshot: () => null,
      log: (_: string, event: string) => void events.push(event),
    };
    const snapshots = new Snapshots(settings, controlLimits);
    const configuration = { voters: [], outgoing: [], learners: [], removed: [] };
    const mark = { index: 7, term: 1, configuration, bytes: metadataSnapshotBytesMax + 1 };
    for (const position of [0, 1]) snapshots.receive(mark, position, Uint8Array.of(0), 0, store);
    expect(events).toEqual(["snapshot-too-large"]);
  });

  test("a partial snapshot is dropped once the log has caught up, but not one that is being written", () => {
    const store = { snapshot() {}, readSnapshot: () => null, log() {} };
    const snapshots = new Snapshots(settings, controlLimits);
    const configuration = { voters: [], outgoing: [], learners: [], removed: [] };
    const mark = { index: 7, term: 1, configuration, bytes: 2 };
    const isReceivingAfter = (chunk: Uint8Array, applied: number): boolean => {
      snapshots.receive(mark, 0, chunk, 0, store);
      snapshots.dropOvertaken(applied);
      return snapshots.isReceiving(0);
    };
    expect(isReceivingAfter(Uint8Array.of(0), 6)).toBe(true);
    expect(isReceivingAfter(Uint8Array.of(0), 7)).toBe(false);
    expect(isReceivingAfter(Uint8Array.of(0, 0), 7)).toBe(true);
  });

  test("only one snapshot is written at a time, and a failed one is retried later", () => {
    const fixture = new ControllerFixture().start();
    fixture.propose(1, create("t"));
    fixture.grow(metadataLogBytesMin);
    fixture.progress();
    fixture.grow(metadataLogBytesMin / 2);
    fixture.progress();
    expect(fixture.snapshots.length).toBe(1);
    fixture.snapshotFailed();
    expect([fixture.snapshots.length, fixture.trims.length]).toEqual([1, 0]);
    fixture.grow(metadataLogBytesMin / 2);
    fixture.progress();
    expect(fixture.snapshots.length).toBe(2);
  });

  test("replayed entries count toward the next snapshot, but a loaded snapshot does not", () => {
    const fixture = new ControllerFixture().start();
    fixture.propose(1, create("t"));
    fixture.grow(metadataLogBytesMin);
    const restarted = ControllerFixture.restart(fixture.written).start();
    expect(restarted.snapshots.length).toBe(1);
    restarted.snapshotDone();
    const third = ControllerFixture.restart(
      [...fixture.written, ...restarted.written],
      restarted.snapshot,
    ).start();
    expect(third.snapshots.length).toBe(0);
  });

  const corruptions: readonly (readonly [string, (log: Uint8Array[]) => Uint8Array[], string])[] = [
    ["a record is missing", (log) => log.toSpliced(1, 1), "journal-unreadable"],
    [
      "a bit is flipped",
      (log) =>
        log.map((batch, i) =>
          i === 1 ? batch.map((byte, at) => (at === 80 ? byte ^ 4 : byte)) : batch,
        ),
      "journal-unreadable",
    ],
  ];
  for (const [what, corrupt, event] of corruptions) {
    test(`a log that cannot be read is fatal, never skipped (${what})`, () => {
      const fixture = new ControllerFixture().start();
      for (const name of ["a", "b", "c"]) fixture.propose(1, create(name));
      const restarted = ControllerFixture.restart(corrupt([...fixture.written]));
      expect(restarted.fatals).toEqual([event]);
      expect(restarted.node.image.topicByName("c")).toBeUndefined();
    });
  }

  test("a snapshot without a journal is fatal, because the vote is unknown", () => {
    const configuration = { voters: [options.member], outgoing: [], learners: [], removed: [] };
    const state = snapshotBatches(new ControllerFixture().start().node.image, 0);
    const restarted = ControllerFixture.restart([], snapshotBytes(7, 1, configuration, state));
    expect(restarted.fatals).toEqual(["journal-missing"]);
  });

  test("a truncated snapshot is fatal", () => {
    const fixture = new ControllerFixture().start();
    for (let i = 0; i < 100; i += 1) fixture.propose(i, create(`t${i}`));
    const complete = snapshotBatches(fixture.node.image, 0);
    const truncated = complete.slice(0, new DataView(complete.buffer).getInt32(8) + 12);
    const configuration = { voters: [options.member], outgoing: [], learners: [], removed: [] };
    const restarted = ControllerFixture.restart([], snapshotBytes(7, 1, configuration, truncated));
    expect(restarted.fatals).toEqual(["snapshot-truncated"]);
  });

  test("metadata and outcomes are delivered in log order under any disk schedule", async () => {
    const action = fc.oneof(
      fc.record({ kind: fc.constant("propose" as const), name: fc.constantFrom("a", "b", "c") }),
      fc.record({
        kind: fc.constant("sync" as const),
        part: fc.double({ min: 0, max: 1, noNaN: true }),
        credit: fc.nat(2000),
      }),
    );
    await fc.assert(
      fc.property(fc.array(action, { maxLength: 60 }), (actions) => {
        const fixture = new ControllerFixture().start();
        let durable = fixture.tail;
        let request = 0;
        for (const each of actions) {
          if (each.kind === "propose") {
            request += 1;
            fixture.propose(request, create(each.name));
          } else {
            durable += Math.floor((fixture.tail - durable) * each.part);
            fixture.credit = each.credit;
            fixture.progress(durable);
          }
        }
        fixture.credit = 1_000_000;
        fixture.progress(durable);
        fixture.progress();
        const requests = fixture.delivered.filter((each) => each !== "metadata");
        expect(requests).toEqual(Array.from({ length: request }, (_, i) => i + 1));
        expect(snapshotOf(imageOf(fixture.committed))).toEqual(snapshotOf(fixture.node.image));
      }),
    );
  });
});

test("controller: a small node has fewer entries in flight to a member", () => {
  const { raft } = controlLimitsOf(planMemory(512e6));
  expect(raft.inflightBytesMax).toBeWithin(raft.appendBytes, 5e6);
  expect(controlLimitsOf(planMemory(2e9))).toEqual(controlLimits);
});
