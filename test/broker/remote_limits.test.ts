// Topic configs and producers cannot make uploads take unbounded memory or create objects at will.

import { describe, expect, test } from "bun:test";
import { batchOf, produceBatch, produceRequest } from "./data_requests.ts";
import { Tiered } from "./tiered_fixture.ts";

const mebibyte = 1024 * 1024;
const settings = { chunkBytes: mebibyte, uploadIntervalMs: 3_600_000 };

describe("tiered storage: limits", () => {
  test.each([true, false])("large batches are uploaded one at a time (tiered: %p)", (isTiered) => {
    const configs = { "remote.storage.enable": `${isTiered}`, "max.message.bytes": "4000000" };
    const log = new Tiered(settings).create(configs, "t", 3);
    const { leader } = log;
    const { uploads } = leader.node.broker.budgets;
    uploads.capacity = 6 * mebibyte;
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
