// What a replay downloads, and how many uploads run at once. Sizes are an eighth of the defaults.

import { describe, expect, test } from "bun:test";
import { forbidLoans } from "./compaction_fixture.ts";
import { Tiered } from "./tiered_fixture.ts";

const kibibyte = 1024;
const settings = { chunkBytes: 1024 * kibibyte, cacheBytes: 6144 * kibibyte };
const partitionMaxBytes = 128 * kibibyte;
const untiered = { "remote.storage.enable": "false" };

function range(length: number): number[] {
  return Array.from({ length }, (_, i) => i);
}

/** Restarts the node before each replay, which empties its cache. */
function history(partitions: number, count: number, recordBytes: number, lastBytes?: number) {
  const log = new Tiered(settings).create(untiered, "t", partitions);
  log
    .fill(count - 1, recordBytes)
    .fill(1, lastBytes ?? recordBytes)
    .offload(count)
    .wait();
  return (assignments: readonly number[][], latencyMs = 30, bytesMax = partitionMaxBytes) => {
    const { cluster } = log;
    cluster.bucket.latencyMs = () => 0;
    const node = log.leader.powerCut();
    const { remoteCache } = node.node.broker.budgets;
    const charge = remoteCache.charge.bind(remoteCache);
    let heldMax = 0;
    remoteCache.charge = (owner, amount) => {
      charge(owner, amount);
      heldMax = Math.max(heldMax, remoteCache.used);
    };
    const before = log.wait(100).cluster.bucket.readBytes;
    const startedAt = cluster.wall;
    const delivered = log.replay(assignments, count, { latencyMs, partitionMaxBytes: bytesMax });
    const roundTrips = (cluster.wall - startedAt) / latencyMs;
    return { ratio: (cluster.bucket.readBytes - before) / delivered, roundTrips, heldMax };
  };
}

describe("tiered storage: replay", () => {
  test("one partition is read ahead, and each byte is downloaded once", () => {
    const replay = history(1, 800, 10_000);
    const { ratio, roundTrips } = replay([[0]]);
    expect(ratio).toBeWithin(1, 1.05);
    // It takes 115 fetches.
    expect(roundTrips).toBeLessThan(60);
    expect(replay(range(5).map(() => [0])).ratio).toBeLessThan(0.3);
  });

  test("64 partitions need no more memory or bytes, with 1 or 50 consumers or a slow bucket", () => {
    const replay = history(64, 6, 33_000);
    const group = range(50).map((member) => range(64).filter((index) => index % 50 === member));
    for (const { ratio, heldMax } of [
      replay([range(64)]),
      replay(group),
      // Each read finishes after its fetch has returned.
      replay([range(64)], 600),
    ]) {
      expect(ratio).toBeWithin(1, 1.1);
      expect(heldMax).toBeLessThanOrEqual(settings.cacheBytes / 3);
    }
  }, 60_000);

  test("batches above the partition's limit are not downloaded for a response that has no room", () => {
    expect(history(32, 2, 400_000)([range(32)]).ratio).toBeWithin(1, 1.1);
  });

  test("large batches that follow small ones do not exceed the memory, although they were admitted", () => {
    const replay = history(32, 2, 10, 400_000);
    for (const latencyMs of [30, 600])
      expect(replay([range(32)], latencyMs, 10_000).heldMax).toBeLessThan(
        0.6 * settings.cacheBytes,
      );
  }, 60_000);
});

test("tiered storage: uploads run in parallel, up to the setting and the memory", () => {
  const mostConcurrent = (kafka: Record<string, string>, capacity = Infinity): number => {
    const log = new Tiered({}, 1, { kafka }).create(untiered, "t", 16).fill(1, 100);
    const { leader } = log;
    leader.node.broker.budgets.background.capacity = capacity;
    forbidLoans(leader.node.broker.budgets.background);
    const run = leader.runRemoteTask.bind(leader);
    let puts = 0;
    leader.runRemoteTask = (request, task) =>
      task.kind === "put" ? void (puts += 1) : run(request, task);
    log.configure({ "remote.storage.enable": "true" });
    log.wait();
    return puts;
  };
  expect([
    mostConcurrent({}),
    mostConcurrent({ "remote.log.manager.copier.thread.pool.size": "3" }),
    mostConcurrent({}, 5 * 4000),
  ]).toEqual([10, 3, 5]);
});
