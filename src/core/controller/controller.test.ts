import { describe, expect, test } from "bun:test";
import fc from "fast-check";
import type { Command, Outcome, TopicToCreate } from "../../base/commands.ts";
import { ErrorCode } from "../../base/error_code.ts";
import {
  memberId,
  nodeId,
  noTopicId,
  offset,
  partitionIndex,
  ticket,
  type Ticket,
} from "../../base/ids.ts";
import {
  frameOverheadBytes,
  proposalsMax,
  proposalWaitMs,
  proposeAgainMs,
  rejoinHoldMs,
  snapshotAfterBytes,
} from "../../base/limits.ts";
import type { Settings } from "../../base/settings.ts";
import { ClusterImage } from "../metadata/metadata.ts";
import { readMetadata } from "../../wire/metadata_records.ts";
import { isRejected } from "../../wire/rejection.ts";
import {
  type ControlEffects,
  type ControlInput,
  controlLimits,
  ControlNode,
  type KnownNode,
  type Seat,
} from "./controller.ts";
import { type ControlMessage, encodeControl } from "./control_codec.ts";
import { snapshotBatches } from "./metadata_replica.ts";
import { readSnapshot, snapshotBytes } from "./raft_values.ts";

const settings: Settings = {
  nodeId: nodeId(1),
  clusterId: "AAAAAAAAAAAAAAAAAAAAAQ",
  life: 1,
  segmentBytes: 64 * 1024 * 1024,
  version: "0.0.0-test",
  durability: "fsync",
  replicationFactor: 1,
  writeQuorum: 1,
  copysetStrategy: "per_partition",
  kafka: new Map(),
  seed: [1, 2, 3, 4],
};

const seat: Seat = {
  member: memberId("d"),
  hasPeers: false,
  address: () => ({ host: "", port: 0 }),
  dataAgeMs: () => 0,
  electionTimeoutMs: 500,
  heartbeatMs: 50,
  rebuildDelayMs: 600_000,
  limits: controlLimits,
};

const register: Command = {
  kind: "register",
  node: nodeId(1),
  host: "h",
  port: 1,
  peerHost: "127.0.0.1",
  peerPort: 0,
  dataPort: 0,
  rack: null,
  isLossy: false,
  lostCache: false,
  life: 1,
  diskId: "d",
  starts: 1,
  ticket: 0,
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

/** A control node on a journal in memory that becomes durable when the test says so. */
class Bench {
  readonly node = new ControlNode(settings, seat);
  readonly log: { readonly offset: number; readonly batch: Uint8Array }[] = [];
  /** What was told to the data thread: metadata, and outcomes by request, in order. */
  readonly told: ("metadata" | number)[] = [];
  readonly outcomes = new Map<number, Outcome>();
  readonly committed: Uint8Array[] = [];
  readonly snapshots: { readonly index: number; readonly bytes: Uint8Array }[] = [];
  /** The one that is durable. */
  snapshot: Uint8Array | null = null;
  readonly trims: number[] = [];
  readonly fatals: string[] = [];
  known: readonly KnownNode[] = [];
  credit = 64 * 1024 * 1024;
  #tail = 0;
  #now = 0;

  readonly #effects: ControlEffects = {
    append: (offset, batch): Ticket => {
      this.#tail += batch.byteLength + frameOverheadBytes;
      this.log.push({ offset, batch: new Uint8Array(batch) });
      return ticket(this.#tail);
    },
    committed: (batches) => {
      this.told.push("metadata");
      this.committed.push(new Uint8Array(batches));
    },
    outcome: (request, outcome) => {
      this.told.push(request);
      this.outcomes.set(request, outcome);
    },
    snapshot: (index, bytes) => void this.snapshots.push({ index, bytes }),
    readSnapshot: () => this.snapshot,
    trim: (offset) => void this.trims.push(offset),
    send: () => {},
    know: (nodes) => void (this.known = nodes),
    log: () => {},
    fatal: (event) => void this.fatals.push(event),
  };

  /** A process that starts on what another one has written. */
  static after(log: readonly Uint8Array[], snapshot: Uint8Array | null = null): Bench {
    const bench = new Bench();
    bench.snapshot = snapshot;
    if (snapshot !== null) bench.step({ kind: "snapshot-read", bytes: snapshot });
    for (const batches of log) bench.step({ kind: "replay", batches });
    bench.progress();
    bench.step({ kind: "start" });
    bench.settle();
    return bench;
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
    const written = ticket(this.#tail);
    this.step({ kind: "appended", written, durable: ticket(durable), credit });
  }
  /** Until nothing follows: a vote has to be durable before its leader appends. */
  settle(): void {
    for (let tail = -1; tail < this.#tail; ) {
      tail = this.#tail;
      this.progress();
    }
  }
  tick(ms: number): void {
    this.#now += ms;
    this.step({ kind: "tick", now: this.#now, wall: 1_700_000_000_000 + this.#now });
  }
  hear(from: number, message: ControlMessage): void {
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
    this.settle();
    this.told.length = 0;
    return this;
  }
  /** The log grows by at least `bytes`, by trims of a topic that does not exist. */
  grow(bytes: number): void {
    const trims = Array.from({ length: 20_000 }, (_, i) => ({
      topic: noTopicId,
      partition: partitionIndex(i),
      offset: offset(1),
      intoBatch: 0,
    }));
    let grown = 0;
    while (grown < bytes) {
      this.propose(1_000_000, { kind: "trim", trims });
      const length = this.log.at(-1)?.batch.byteLength ?? 0;
      grown += length;
      if (grown < bytes) this.progress();
    }
  }
}

function saidBy(image: ClusterImage): Uint8Array {
  return snapshotBatches(image, 0);
}

/** The image of a data thread that was told this. */
function imageOf(batches: readonly Uint8Array[]): ClusterImage {
  const image = new ClusterImage(settings);
  for (const each of batches)
    expect(readMetadata(each, (record, index) => void image.apply(record, index))).toBeNull();
  return image;
}

describe("node: control", () => {
  test("a proposal is answered when it is durable, and its metadata comes first", () => {
    const bench = new Bench().start();
    bench.propose(1, create("a"));
    bench.progress(bench.tail - 1);
    expect(bench.told).toEqual([]);
    bench.progress();
    expect(bench.told).toEqual(["metadata", 1]);
    expect(bench.outcomes.get(1)).toMatchObject({ topics: [{ code: 0 }] });
    expect(bench.node.idle).toBe(true);
  });

  test("proposals see what was appended before them, and one sync commits all that came meanwhile", () => {
    const bench = new Bench().start();
    const before = bench.log.length;
    for (const request of [1, 2, 3])
      bench.propose(request, create(request === 2 ? "a" : `a${request}`));
    bench.propose(4, create("a"));
    expect(bench.log.length).toBe(before + 3);
    bench.progress();
    expect(bench.told).toEqual(["metadata", 1, "metadata", 2, "metadata", 3, 4]);
    expect(bench.outcomes.get(4)).toMatchObject({
      topics: [{ code: ErrorCode.TOPIC_ALREADY_EXISTS }],
    });
  });

  test("a node that is told to forget itself says at once that it runs", () => {
    const bench = new Bench().start();
    bench.propose(1, { kind: "unregister", node: nodeId(1), force: false });
    expect(bench.outcomes.get(1)).toMatchObject({ verdict: { code: ErrorCode.INVALID_REQUEST } });
    expect(bench.node.idle).toBe(true);
  });

  const second = { ...register, node: nodeId(2), diskId: "e", life: 7, peerPort: 20 } as const;

  test("a node that greets from another address is looked for at both, until it registers there", () => {
    const bench = new Bench().start();
    bench.propose(1, second);
    bench.progress();
    const ports = (): readonly number[] => bench.known.map(({ port }) => port);
    expect(ports()).toEqual([20]);
    bench.hear(2, { kind: "greeting", host: "127.0.0.1", port: 21, clusterId: "", seen: [] });
    expect(ports()).toEqual([20, 21]);
    bench.propose(2, { ...second, life: 8, peerPort: 22 });
    bench.progress();
    expect(ports()).toEqual([22]);
  });

  test("a fenced node returns by signs of life of the process that has registered, of no other", () => {
    const bench = new Bench().start();
    bench.propose(1, second);
    bench.progress();
    const hearFor = (ms: number, life: number): void => {
      for (let heard = 0; heard < ms; heard += 50) {
        bench.hear(2, { kind: "beat", life, dataAgeMs: 0 });
        bench.tick(50);
        bench.progress();
      }
    };
    const state = (): string | undefined => bench.node.image.nodeOf(nodeId(2))?.state;
    bench.tick(proposeAgainMs);
    bench.step({ kind: "peer-down", node: nodeId(2), isRejected: true });
    bench.progress();
    expect(state()).toBe("fenced");
    hearFor(3 * rejoinHoldMs, second.life + 1);
    expect(state()).toBe("fenced");
    hearFor(3 * rejoinHoldMs, second.life);
    expect(state()).toBe("active");
  });

  test("a no waits for the record that it rests on, and comes at once where nothing is on its way", () => {
    const bench = new Bench().start();
    bench.propose(1, create("a"));
    bench.propose(2, create("a"));
    expect(bench.told).toEqual([]);
    bench.progress();
    bench.propose(3, create("a"));
    expect(bench.told).toEqual(["metadata", 1, 2, 3]);
  });

  test("nothing is appended beyond the credit; what waits is planned when there is room", () => {
    const bench = new Bench();
    bench.credit = 100;
    bench.progress();
    bench.step({ kind: "start" });
    bench.propose(0, register);
    expect(bench.log.length).toBe(0);
    bench.credit = 10_000;
    bench.settle();
    expect(bench.told).toEqual(["metadata", 0]);
  });

  test("a proposal that waits too long, or too many of them, is refused with a retriable code", () => {
    const bench = new Bench();
    const command: Command = { kind: "allocate-producer-ids", count: 1000 };
    for (let request = 0; request <= proposalsMax; request += 1) bench.propose(request, command);
    expect(bench.told).toEqual([proposalsMax]);
    bench.tick(proposalWaitMs - 1);
    expect(bench.told.length).toBe(1);
    bench.tick(1);
    expect(bench.told.length).toBe(1 + proposalsMax);
    expect(bench.outcomes.get(7)).toMatchObject({
      kind: "refused",
      verdict: { code: ErrorCode.REQUEST_TIMED_OUT },
    });
    expect(bench.node.idle).toBe(true);
  });

  test("a command that no entry can hold is refused, and the image stays as it is", () => {
    const bench = new Bench().start();
    const said = saidBy(bench.node.image);
    const value = "0:1,".repeat(2499).slice(0, -1);
    const topics = Array.from({ length: 1000 }, (_, i) =>
      create(`t${i}`, 1, [{ name: "leader.replication.throttled.replicas", value }]),
    );
    bench.propose(1, {
      kind: "create-topics",
      topics: topics.flatMap((each) => (each.kind === "create-topics" ? each.topics : [])),
      validateOnly: false,
    });
    expect(bench.outcomes.get(1)).toMatchObject({
      kind: "refused",
      verdict: { code: ErrorCode.POLICY_VIOLATION },
    });
    expect(saidBy(bench.node.image)).toEqual(said);
  });

  test("the log replays to the same image, and the data thread was told the same", () => {
    const bench = new Bench().start();
    bench.propose(1, create("a", 5));
    bench.propose(2, create("b"));
    bench.progress();
    const again = Bench.after(bench.written);
    expect(saidBy(again.node.image)).toEqual(saidBy(bench.node.image));
    expect(saidBy(imageOf(again.committed))).toEqual(saidBy(bench.node.image));
    expect(saidBy(imageOf(bench.committed))).toEqual(saidBy(bench.node.image));
  });

  test("two starts with the same seed give their topics different ids", () => {
    const ids = [0, 1].map((restarts) => {
      const bench = new Bench().start();
      for (let i = 0; i < restarts; i += 1) {
        const next = Bench.after(bench.written).start();
        next.propose(1, create("x"));
        return next.node.image.topicByName("x")?.id;
      }
      bench.propose(1, create("x"));
      return bench.node.image.topicByName("x")?.id;
    });
    expect(ids[0]).not.toBe(ids[1]);
  });

  test("after 16 MiB of log comes a snapshot of what is committed, then the log below it may go", () => {
    const bench = new Bench().start();
    bench.propose(1, create("t"));
    bench.grow(snapshotAfterBytes);
    bench.propose(2, create("held back"));
    bench.propose(3, create("late"));
    expect(bench.snapshots).toEqual([]);
    expect(bench.node.image.topicByName("late")).toBeUndefined();
    bench.progress();
    expect(bench.snapshots.length).toBe(1);
    expect(bench.node.image.topicByName("late")).toBeDefined();
    bench.snapshotDone();
    const snapshot = readSnapshot(bench.snapshot ?? new Uint8Array(0));
    const image = isRejected(snapshot) ? null : imageOf([snapshot.state]);
    expect(image?.topicByName("t")).toBeDefined();
    expect(image?.topicByName("late")).toBeUndefined();
    const [kept = 0] = bench.trims;
    expect(bench.trims.length).toBe(1);
    bench.progress();
    const log = bench.log.filter((each) => each.offset >= kept).map((each) => each.batch);
    const again = Bench.after(log, bench.snapshot);
    expect(saidBy(again.node.image)).toEqual(saidBy(bench.node.image));
    expect(saidBy(imageOf(again.committed))).toEqual(saidBy(bench.node.image));
  });

  test("while a snapshot is written no other is asked for; a failed one is tried again later", () => {
    const bench = new Bench().start();
    bench.propose(1, create("t"));
    bench.grow(snapshotAfterBytes);
    bench.progress();
    bench.grow(snapshotAfterBytes / 2);
    bench.progress();
    expect(bench.snapshots.length).toBe(1);
    bench.snapshotFailed();
    expect([bench.snapshots.length, bench.trims.length]).toEqual([1, 0]);
    bench.grow(snapshotAfterBytes / 2);
    bench.progress();
    expect(bench.snapshots.length).toBe(2);
  });

  test("replayed log counts for the next snapshot, the snapshot itself does not", () => {
    const bench = new Bench().start();
    bench.propose(1, create("t"));
    bench.grow(snapshotAfterBytes);
    const again = Bench.after(bench.written).start();
    expect(again.snapshots.length).toBe(1);
    again.snapshotDone();
    const third = Bench.after([...bench.written, ...again.written], again.snapshot).start();
    expect(third.snapshots.length).toBe(0);
  });

  const damaged: readonly (readonly [string, (log: Uint8Array[]) => Uint8Array[], string])[] = [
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
  for (const [what, harm, event] of damaged) {
    test(`a log that cannot be read is fatal, never skipped (${what})`, () => {
      const bench = new Bench().start();
      for (const name of ["a", "b", "c"]) bench.propose(1, create(name));
      const again = Bench.after(harm([...bench.written]));
      expect(again.fatals).toEqual([event]);
      expect(again.node.image.topicByName("c")).toBeUndefined();
    });
  }

  test("a snapshot without a journal behind it is fatal: nobody knows whom this disk voted for", () => {
    const configuration = { voters: [seat.member], outgoing: [], learners: [], removed: [] };
    const state = snapshotBatches(new Bench().start().node.image, 0);
    const again = Bench.after([], snapshotBytes(7, 1, configuration, state));
    expect(again.fatals).toEqual(["journal-missing"]);
  });

  test("a snapshot without its end is fatal", () => {
    const bench = new Bench().start();
    for (let i = 0; i < 100; i += 1) bench.propose(i, create(`t${i}`));
    const whole = snapshotBatches(bench.node.image, 0);
    const cut = whole.slice(0, new DataView(whole.buffer).getInt32(8) + 12);
    const configuration = { voters: [seat.member], outgoing: [], learners: [], removed: [] };
    const again = Bench.after([], snapshotBytes(7, 1, configuration, cut));
    expect(again.fatals).toEqual(["snapshot-cut"]);
  });

  test("whatever the disk does, what is told is the log, in order (any schedule)", () => {
    const act = fc.oneof(
      fc.record({ kind: fc.constant("propose" as const), name: fc.constantFrom("a", "b", "c") }),
      fc.record({
        kind: fc.constant("sync" as const),
        part: fc.double({ min: 0, max: 1, noNaN: true }),
        credit: fc.nat(2000),
      }),
    );
    fc.assert(
      fc.property(fc.array(act, { maxLength: 60 }), (acts) => {
        const bench = new Bench().start();
        let durable = bench.tail;
        let request = 0;
        for (const each of acts) {
          if (each.kind === "propose") {
            request += 1;
            bench.propose(request, create(each.name));
          } else {
            durable += Math.floor((bench.tail - durable) * each.part);
            bench.credit = each.credit;
            bench.progress(durable);
          }
        }
        bench.credit = 1_000_000;
        bench.progress(durable);
        bench.progress();
        const requests = bench.told.filter((each) => each !== "metadata");
        expect(requests).toEqual(Array.from({ length: request }, (_, i) => i + 1));
        expect(saidBy(imageOf(bench.committed))).toEqual(saidBy(bench.node.image));
      }),
    );
  });
});
