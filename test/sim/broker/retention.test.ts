// Retention decides from the whole committed log, and under the whole cluster's settings (ADR 115).

import { expect, spyOn, test } from "bun:test";
import { slot as slotOf } from "../../../src/base/ids.ts";
import { diskStallMs, trimSnapshotWaitMsMax } from "../../../src/limits/limits.ts";
import type { Input } from "../../../src/contracts/host/node_contract.ts";
import { copysetStrategies } from "../../../src/contracts/log/copyset.ts";
import { type Span, spansOf } from "../../../src/contracts/log/spans.ts";
import { ScriptedCluster, type ScriptedNode, type ScriptedOptions } from "../scripted.ts";
import { mediumValue, steppedTable } from "./compaction_fixture.ts";
import { batchOf, produceBatch } from "./data_requests.ts";
import { Tiered } from "./tiered_fixture.ts";

const slot = slotOf(0);
const dayMs = 86_400_000;
const batchBytes = batchOf(["a"]).byteLength;

/** The only partition of a cluster. */
class Log {
  readonly cluster: ScriptedCluster;

  constructor(nodes: number, options: ScriptedOptions = {}) {
    const kafka = { "log.retention.check.interval.ms": "100" };
    this.cluster = new ScriptedCluster(nodes, { kafka, blockShift: 1, ...options });
    this.cluster.createTopic("t", 1);
    this.wait();
  }

  get leader(): ScriptedNode {
    return this.cluster.node(this.cluster.image.leaderOf(slot));
  }

  get follower(): ScriptedNode {
    const { members } = this.cluster.image.placementOf(slot).table;
    return this.cluster.node(members.find((id) => id !== this.leader.machine.id) ?? 0);
  }

  /** Appends one batch for each age in days. */
  write(...ages: number[]): void {
    for (const age of ages) this.writeAt(this.cluster.wall - age * dayMs);
  }

  writeAt(timestamp: number): void {
    expect(produceBatch(this.leader, batchOf(["a"], {}, timestamp))?.errorCode).toBe(0);
  }

  configure(name: string, value: string | number, broker?: number): void {
    const operations = [{ name, value: `${value}`, operation: "set" as const }];
    const resource = broker === undefined ? "topic" : "broker";
    const change = { resource, name: `${broker ?? "t"}`, replace: false, operations } as const;
    const command = { kind: "alter-configs", changes: [change], validateOnly: false } as const;
    expect(this.cluster.commit(command)).toMatchObject({ changes: [{ code: 0 }] });
  }

  /** Returns the log start offset. */
  wait(ms = 300): number {
    this.cluster.tick(ms, 50);
    return this.cluster.image.logStartOf(slot);
  }

  stop({ machine }: ScriptedNode): void {
    this.cluster.kill(machine.id);
    this.cluster.fence(machine.id);
  }

  reasonOf(code: string): string | undefined {
    const { health, clusterHealth } = this.leader.node.broker;
    const reasons = [...health.reasons(), ...clusterHealth.reasons()];
    return reasons.find((reason) => reason.code === code)?.message;
  }
}

test.each([...copysetStrategies])(
  "retention: stops at the first record to keep, with a node down (%s)",
  (strategy) => {
    const log = new Log(5, { strategy });
    log.write(9, 19_000, 9, 9, 9, 0, ...Array<number>(20).fill(19_000));
    log.stop(log.follower);
    expect(log.wait(2000)).toBe(5);
    log.configure("retention.bytes", 10 * batchBytes);
    expect(log.wait(2000)).toBe(26);
    log.write(...Array<number>(15).fill(0));
    expect(log.wait(2000)).toBe(31);
  },
);

test("retention: a hole in the leader's store expires only once no replica can have its batches", () => {
  const log = new Log(3);
  log.write(0, 9, 0);
  const { follower } = log;
  for (const node of log.cluster.nodes.values()) if (node !== follower) node.store.lose(slot, 1);
  log.cluster.fence(follower.machine.id);
  expect(log.wait()).toBe(0);
  follower.store.lose(slot, 1);
  log.cluster.unfence(follower.machine.id);
  expect(log.wait()).toBe(2);
});

test("retention: continues under writes after every batch was lost", () => {
  const log = new Log(1);
  log.write(9);
  log.leader.store.lose(slot, 1);
  log.wait();
  for (let i = 0; i < 5; i += 1) {
    log.write(9);
    log.wait(50);
  }
  expect(log.wait(0)).toBeGreaterThan(1);
});

test("retention: frees space for an epoch recovery that waits for full disks", () => {
  const log = new Log(3);
  log.write(1, 1, 1);
  log.wait();
  Object.defineProperty(log.follower.store, "credit", { value: 0 });
  produceBatch(log.leader, batchOf(["a"]));
  log.stop(log.leader);
  log.configure("retention.ms", 3_600_000);
  log.wait(trimSnapshotWaitMsMax);
  expect([log.wait(), log.cluster.image.epochStateOf(slot)]).toEqual([3, "recovering"]);
});

test("retention: uncommitted batches do not count toward retention.bytes", () => {
  const log = new Log(3);
  log.write(0, 0, 0);
  log.configure("retention.bytes", 3 * batchBytes);
  for (const id of log.cluster.nodes.keys()) log.cluster.partition(log.leader.machine.id, id);
  for (let i = 0; i < 5; i += 1) produceBatch(log.leader, batchOf(["a"]));
  expect([log.wait(), log.leader.bytesOf(slot)]).toEqual([0, 8 * batchBytes]);
});

test("retention: records without a timestamp expire by the time of their append", () => {
  const log = new Log(1);
  log.configure("retention.ms", 2000);
  log.writeAt(-1);
  expect(log.wait(1900)).toBe(0);
  log.writeAt(-1);
  expect([log.wait(1000), log.wait(900), log.wait(1500)]).toEqual([1, 1, 2]);
});

test("retention: records without a timestamp expire separately, although one span has them", () => {
  const log = new Log(1);
  log.configure("retention.ms", 2000);
  log.writeAt(-1);
  log.writeAt(-1);
  log.wait(1900);
  log.writeAt(-1);
  log.write(9);
  expect(log.wait(1000)).toBe(2);
});

/** Changes what the node's indexes report. Null omits a batch. */
function editSpans({ store }: ScriptedNode, edit: (span: Span) => Partial<Span> | null): void {
  const readSpans = store.readSpans.bind(store);
  store.readSpans = (query) => {
    const page = readSpans({ ...query, bytesMax: 0 });
    const spans = spansOf(page)
      .filter((span) => edit(span) !== null)
      .flatMap((span) => Object.values({ ...span, ...edit(span) }));
    return { ...page, spans: Float64Array.from(spans) };
  };
}

test("retention: a long check deletes after each GiB, and stops at a batch that contradicts its index", () => {
  const log = new Log(1);
  editSpans(log.leader, () => ({ bytes: 2 ** 29, timestamp: 1 }));
  log.write(9, 9, 9, 0, 9, 9);
  expect(log.wait()).toBe(2);
});

test("retention: the batches of another epoch do not count toward retention.bytes", () => {
  const log = new Log(3);
  editSpans(log.leader, ({ epoch }) => ({ epoch: epoch - 1, bytes: 100 * batchBytes }));
  log.write(0, 0, 0, 0);
  log.configure("retention.bytes", 3 * batchBytes);
  expect(log.wait()).toBe(1);
});

test("retention: batches on an offline replica count toward retention.bytes once it returns", () => {
  const log = new Log(3);
  log.write(0, 0, 0, 0);
  const { follower } = log;
  log.cluster.fence(follower.machine.id);
  for (const node of log.cluster.nodes.values())
    if (node !== follower) editSpans(node, ({ start }) => (start === 2 ? null : {}));
  log.configure("retention.bytes", 3 * batchBytes);
  expect(log.wait()).toBe(0);
  log.cluster.unfence(follower.machine.id);
  expect(log.wait()).toBe(1);
});

test("retention: a leader whose index read hangs on a full disk uses another replica's", () => {
  const log = new Log(3);
  spyOn(log.leader, "readSpans").mockImplementation(() => {});
  log.write(9, 0);
  log.leader.post({ kind: "disk-state", isWritable: false });
  expect([log.wait(), log.wait(diskStallMs)]).toEqual([0, 1]);
});

test("retention: a check reads no index until something can have expired", () => {
  const log = new Log(1);
  log.configure("retention.bytes", 100 * batchBytes);
  log.write(0);
  log.wait();
  const readSpans = spyOn(log.leader, "readSpans");
  log.write(0, 0);
  log.wait(2000);
  expect(readSpans).not.toHaveBeenCalled();
});

test.each([
  ["retention.ms", "-1", 0],
  ["retention.ms", `${10 * dayMs}`, 0],
  ["cleanup.policy", "compact", 0],
  ["retention.ms", `${dayMs}`, 1],
  ["max.message.bytes", "1000", 1],
])("retention: a trim that is overtaken by %s=%s moves the start to %d", (name, value, start) => {
  const log = new Log(3);
  const propose = spyOn(log.leader, "propose").mockImplementation(() => {});
  log.write(9);
  log.wait();
  log.write(0);
  log.configure(name, value);
  expect(propose.mock.calls.map(([, command]) => log.cluster.commit(command))).toEqual([
    { kind: "trim" },
  ]);
  expect(log.wait()).toBe(start);
});

test("retention: the leader's clock alone expires nothing, and health reports it", () => {
  const log = new Log(3);
  log.write(9, 0);
  const step = log.leader.step.bind(log.leader);
  log.leader.step = (input: Input) =>
    step(input.kind === "tick" ? { ...input, wall: input.wall + 8 * dayMs } : input);
  expect(log.wait()).toBe(1);
  expect(log.reasonOf("clock-skew")).toContain("691200 s ahead of");
  log.stop(log.follower);
  expect(log.wait()).toBe(1);
});

test.each([
  ["log.retention.ms", "1", "retention.ms=604800000"],
  ["log.retention.bytes", "0", "retention.bytes=-1"],
])("retention: %s applies only once every node has it", (name, value, used) => {
  const log = new Log(3);
  log.write(1);
  log.configure(name, value, 1);
  log.cluster.node(2).machine.file.set(name, value);
  log.cluster.restart(2);
  expect(log.wait()).toBe(0);
  expect(log.reasonOf("defaults-differ")).toContain(used);
  log.configure(name, value, 3);
  expect([log.wait(), log.reasonOf("defaults-differ")]).toEqual([1, undefined]);
});

/** Writes batches of the same size, each from a new producer. */
function writeAsNewProducers(tiered: Tiered, from: number, to: number): void {
  for (let producerId = from; producerId < to; producerId += 1) {
    const batch = batchOf(
      ["a"],
      { producerId, producerEpoch: 0, baseSequence: 0 },
      tiered.cluster.wall,
    );
    expect(produceBatch(tiered.leader, batch)?.errorCode).toBe(0);
    tiered.wait(1000);
  }
}

const smallManifests = { manifests: { entriesMax: 2, fanout: 2 } };

test("retention: the size of a tiered partition counts only its batches", () => {
  const tiered = new Tiered(smallManifests).create({ "retention.bytes": `${8 * batchBytes}` });
  writeAsNewProducers(tiered, 0, 11);
  expect(tiered.wait().offsets).toEqual([3, 3, 11]);
});

test("retention: the size of a compacted partition counts only its batches", () => {
  const table = steppedTable();
  const { chunks } = table.prefix;
  const rest = chunks.slice(1).reduce((sum, { bytes }) => sum + bytes, 0);
  table.configure("cleanup.policy", "compact,delete");
  table.configure("retention.bytes", `${rest}`);
  table.wait();
  expect(table.logStart).toBe(0);
  table.configure("retention.bytes", `${rest - mediumValue.length}`);
  table.wait();
  expect(table.logStart).toBe(2);
});
