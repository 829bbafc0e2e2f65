// The last checks before records are deleted, and a leader whose disk has silently gone back in time.

import { expect, spyOn, test } from "bun:test";
import { elementAt } from "../../../src/base/arrays.ts";
import { offset } from "../../../src/base/ids.ts";
import type { Chunk } from "../../../src/contracts/log/prefix.ts";
import { ChunkOffers } from "../../../src/core/partition/compaction/chunk_offers.ts";
import { stampBatch } from "../../../src/wire/batch.ts";
import type { ScriptedNode } from "../scripted.ts";
import { filesOf, never, slot, Table } from "./compaction_fixture.ts";
import { allRemote, Tiered } from "./tiered_fixture.ts";

const errorsOf = ({ logs }: ScriptedNode): string[] => [
  ...new Set(logs.filter(({ level }) => level === "error").map(({ event }) => event)),
];
const batchesOn = (node: ScriptedNode) => node.store.streamOf(slot).batches;

/** Each makes the store return a wrong log, and returns the function that repairs it. */
const readFaults: Record<string, (node: ScriptedNode) => () => void> = {
  "a hole": (node) => {
    const read = node.read.bind(node);
    const spy = spyOn(node, "read").mockImplementation((id, parts, ...rest) =>
      read(
        id,
        parts.map((part) => ({ ...part, offset: offset(part.offset || 1) })),
        ...rest,
      ),
    );
    return () => spy.mockRestore();
  },
  "an orphan": (node) => {
    const { view, base, epoch } = elementAt(batchesOn(node), 1);
    stampBatch(view, 0, base, epoch - 1);
    return () => stampBatch(view, 0, base, epoch);
  },
};

test.each(Object.entries(readFaults))("deletion checks: a pass stops at %s", (_, inject) => {
  const table = new Table();
  for (const entry of ["a=1", "b=1", "b=2"]) table.write(entry);
  const repair = inject(table.leader);
  table.wait();
  expect([table.prefix.end, errorsOf(table.leader)]).toEqual([0, ["deletion-rejected"]]);
  repair();
  table.wait(5000);
  expect(table.read()).toBe("0:a 2:b");
});

test.each(Object.entries(readFaults))("deletion checks: an upload stops at %s", (_, inject) => {
  const tiered = new Tiered().create({ "remote.storage.enable": "false" }).write(3, 0);
  const repair = inject(tiered.leader);
  tiered.configure({ "remote.storage.enable": "true", ...allRemote });
  expect(tiered.wait().offsets).toEqual([0, 0, 0]);
  expect(errorsOf(tiered.leader)).toEqual(["deletion-rejected"]);
  repair();
  expect(tiered.offload(3).read()).toEqual([0, 1, 2]);
});

test("deletion checks: a prefix whose chunks end too early is not committed", () => {
  const table = new Table();
  table.write("a=1 b=1");
  const spy = spyOn(ChunkOffers.prototype, "replicate");
  using _ = spy.mockImplementation(function (this: ChunkOffers<Chunk>) {
    spy.mockRestore();
    Object.assign(elementAt(this.chunks, 0), { end: 1 });
    return this.replicate();
  });
  table.wait(2000);
  expect(errorsOf(table.leader)).toEqual(["deletion-rejected"]);
  expect([table.prefix.end, table.read()]).toEqual([2, "0:a 1:b"]);
});

test("deletion checks: a recent batch stays although its index says that it has expired", () => {
  const kafka = { "log.retention.check.interval.ms": "100" };
  const table = new Table({ "cleanup.policy": "delete", "retention.ms": never }, 1, { kafka });
  table.write("a=1");
  // The spans take their timestamps from this view.
  const batch = elementAt(batchesOn(table.leader), 0);
  Object.assign(batch, { view: new DataView(new ArrayBuffer(batch.bytes.length)) });
  table.wait();
  expect([table.logStart, errorsOf(table.leader)]).toEqual([0, ["deletion-rejected"]]);
});

test("deletion checks: records stay on the nodes until their lost object is uploaded again", () => {
  const tiered = new Tiered().create().write(3, 2000);
  expect(tiered.objects).toHaveLength(3);
  tiered.cluster.bucket.objects.delete(elementAt(tiered.objects, 0));
  // The uploads have cached the object's end.
  tiered.leader.powerCut();
  expect(tiered.offload(3).read()).toEqual([0, 1, 2]);
  expect(errorsOf(tiered.leader)).toEqual(["remote-read-failed"]);
});

test("deletion checks: a replica keeps its log and old chunks if the new chunk is lost", () => {
  const table = new Table({}, 3);
  table.write("a=1 b=1");
  table.wait();
  table.write("a=2");
  const { machine } = elementAt(table.followers, 0);
  table.cluster.kill(machine.id);
  table.cluster.fence(machine.id);
  table.wait(2000);
  expect(table.prefix.end).toBe(3);
  for (const other of table.cluster.nodes.values())
    if (other.machine !== machine) other.machine.drive.chunks.files.clear();
  const node = table.cluster.restart(machine.id);
  table.wait(5000);
  expect([batchesOn(node).length, filesOf(node).length]).toEqual([1, 1]);
  expect(errorsOf(node)).toContain("deletion-rejected");

  const topics = [{ name: "t", partitions: [{ partitionIndex: 0, offset: 3 }] }];
  table.configure("cleanup.policy", "compact,delete");
  table.leader.request("DeleteRecords", 2, { topics, timeoutMs: 1000 });
  table.wait(70_000);
  expect([batchesOn(node).length, filesOf(node).length]).toEqual([0, 0]);
});

/** Removes a batch from the leader alone, and runs `whileCutOff` before it can reach the others. */
function withHole({ cluster, leader }: Table | Tiered, index: number, whileCutOff: () => void) {
  batchesOn(leader).splice(index, 1);
  leader.node.broker.partitions.reads.recent.drop(slot);
  for (const id of cluster.nodes.keys())
    if (id !== leader.machine.id) cluster.partition(leader.machine.id, id);
  whileCutOff();
  cluster.heal();
}

test("deletion checks: a leader compacts the chunks and batches that only its followers have", () => {
  const table = new Table({}, 3);
  table.write("a=1 b=1");
  table.wait();
  for (const entry of ["c=1", "d=1", "a=2"]) table.write(entry);
  table.leader.machine.drive.chunks.files.clear();
  withHole(table, 1, () => table.wait(3000));
  table.wait(30_000);
  expect(table.read()).toBe("1:b 2:c 3:d 4:a");
  expect(filesOf(table.leader)).toHaveLength(table.prefix.chunks.length);
});

test("deletion checks: a leader uploads nothing across a hole in its log", () => {
  const tiered = new Tiered({}, 3).create({ "remote.storage.enable": "false" }).write(3, 0);
  withHole(tiered, 1, () => {
    tiered.configure({ "remote.storage.enable": "true" });
    expect(tiered.wait(5000).offsets).toEqual([0, 0, 0]);
  });
  expect(tiered.offload(3).read()).toEqual([0, 1, 2]);
});

test("deletion checks: a leader expires nothing across a hole in its log", () => {
  const kafka = { "log.retention.check.interval.ms": "100" };
  const table = new Table({ "cleanup.policy": "delete" }, 3, { kafka });
  for (const timestamp of [1, table.cluster.wall, 1]) table.write("a=1", timestamp);
  withHole(table, 1, () => table.wait(30_000));
  table.wait(30_000);
  expect(table.read()).toBe("1:a 2:a");
});
