// Topic configs and producers cannot make uploads take unbounded memory or create objects at will.

import { describe, expect, test } from "bun:test";
import { keysPerPage } from "../bucket.ts";
import { batchOf, produceBatch, produceRequest } from "./data_requests.ts";
import { forbidLoans } from "./compaction_fixture.ts";
import { Tiered } from "./tiered_fixture.ts";

const mebibyte = 1024 * 1024;
const settings = { chunkBytes: mebibyte, uploadIntervalMs: 3_600_000 };

describe("tiered storage: limits", () => {
  test.each([true, false])("large batches are uploaded one at a time (tiered: %p)", (isTiered) => {
    const configs = { "remote.storage.enable": `${isTiered}`, "max.message.bytes": "4000000" };
    const log = new Tiered(settings).create(configs, "t", 3);
    const { leader } = log;
    const { background: uploads } = leader.node.broker.budgets;
    uploads.capacity = 6 * mebibyte;
    forbidLoans(uploads);
    const run = leader.runRemoteTask.bind(leader);
    const puts: (() => void)[] = [];
    leader.runRemoteTask = (request, task) =>
      task.kind === "put" ? void puts.push(() => run(request, task)) : run(request, task);
    log.fill(1, 3 * mebibyte);
    log.configure({ "remote.storage.enable": "true", "max.message.bytes": "1000" });
    for (let i = 0; i < 3; i += 1) {
      log.wait();
      expect([puts.length, uploads.used > 9 * mebibyte]).toEqual([1, true]);
      puts.pop()?.();
    }
    expect([log.wait().objects.length, uploads.used]).toEqual([3, 0]);
  });

  test("producer tables are charged, and built one at a time if they exceed the pool", () => {
    const chunkBytes = 100_000;
    const log = new Tiered({ ...settings, chunkBytes }).create({ "segment.ms": "1" }, "t", 3);
    const { leader, cluster } = log;
    const { background: uploads } = leader.node.broker.budgets;
    const write = (from: number, to: number): void => {
      for (let producerId = from; producerId < to; producerId += 1) {
        const batch = batchOf(
          ["v"],
          { producerId, producerEpoch: 0, baseSequence: 0 },
          cluster.wall,
        );
        for (const index of [0, 1, 2]) leader.send("Produce", 9, produceRequest(batch, { index }));
        leader.runUntilIdle();
      }
    };
    log.wait();
    // The pool admits all three uploads, but has no room for a table.
    uploads.canCharge = (_, amount) => amount === chunkBytes;
    uploads.capacity = 220_000;
    forbidLoans(uploads);
    const run = leader.runRemoteTask.bind(leader);
    const puts: (() => void)[] = [];
    leader.runRemoteTask = (request, task) =>
      task.kind === "put" ? void puts.push(() => run(request, task)) : run(request, task);
    // The first round replays its tables from the log, and the second loads them from the bucket.
    for (const [from, to] of [
      [0, 1000],
      [1000, 1001],
    ] as const) {
      write(from, to);
      for (let i = 0; i < 3; i += 1) {
        log.wait();
        expect([puts.length, uploads.used > 220_000]).toEqual([1, true]);
        puts.pop()?.();
      }
    }
    expect([log.wait().objects.length, uploads.used]).toEqual([6, 0]);
  });

  test("cleanup deletes a window of keys before it lists more", () => {
    const fanout = 10;
    const log = new Tiered({ manifests: { entriesMax: 3, fanout } }).create().write(1).wait();
    const { bucket, image } = log.cluster;
    const live = log.objects;
    const prefix = `chunks/${image.clusterId}/${"B".repeat(22)}/0/`;
    for (let i = 0; i < 1000; i += 1) bucket.objects.set(`${prefix}0-${i}-0`, new Uint8Array(1));
    // Every page before a deletion is still in memory.
    let pages = 0;
    let pagesMax = 0;
    const keys = bucket.keys.bind(bucket);
    bucket.keys = (listed) => {
      if (listed === `chunks/${image.clusterId}/`) pagesMax = Math.max(pagesMax, (pages += 1));
      return keys(listed);
    };
    bucket.onChange = () => (pages = 0);
    for (let i = 0; i < 100 && log.objects.length > live.length; i += 1) log.wait(50);
    expect(log.objects).toEqual(live);
    expect(pagesMax).toBe(fanout ** 2 / keysPerPage);
  });

  test.each([
    ["segment.ms", 0, 7],
    ["local.retention.ms", 0, 7],
    ["local.retention.bytes", 0, 7],
    ["segment.ms", 13_000, 3],
  ])("%s=1 causes few objects (%d producers)", (config, producers, objectsMax) => {
    const log = new Tiered(settings).create({ [config]: "1" });
    const { leader, cluster } = log;
    for (let producerId = 0; producerId < producers; producerId += 1) {
      const options = { producerId, producerEpoch: 0, baseSequence: 0 };
      leader.send("Produce", 9, produceRequest(batchOf(["v"], options, cluster.wall)));
      if (producerId % 100 === 0) leader.runUntilIdle();
    }
    const before = log.wait(8000).objects.length;
    // Each upload finds a new record when it ends.
    cluster.bucket.latencyMs = () => 10;
    for (const end = cluster.wall + 6000; cluster.wall < end; leader.tick(10))
      produceBatch(leader, batchOf(["v"], {}, cluster.wall));
    expect(log.objects.length - before).toBeWithin(2, objectsMax + 1);
  });
});
