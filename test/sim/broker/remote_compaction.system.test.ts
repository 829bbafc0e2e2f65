// The first passes over a partition that is only in the bucket (ADR 34).

import { describe, expect, test } from "bun:test";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { localEndOf, totalBytes } from "../../../src/contracts/log/prefix.ts";
import { chunkCount } from "../../../src/contracts/log/remote_log.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { ScriptedNode } from "../scripted.ts";
import { produceBatch } from "./data_requests.ts";
import { allRemote, slot, Tiered } from "./tiered_fixture.ts";

const count = 120;
const valueBytes = 1000;
const chunkBytes = 2000;
const producer = { producerId: 7, producerEpoch: 0 };

function batchAt(index: number, keys: number): Uint8Array {
  const record = {
    key: Buffer.from(`${index % keys}`),
    value: Buffer.alloc(valueBytes),
    timestamp: 0,
  };
  return buildBatch([record], { ...producer, baseSequence: index });
}

/** The keys take turns, so the table consists of the last `keys` offsets. */
function offloadedLog(keys: number, nodes = 1): Tiered {
  const log = new Tiered({}, nodes, {
    kafka: { "log.cleaner.io.buffer.size": "1", "log.cleaner.io.max.bytes.per.second": "200000" },
    createNode(...args) {
      const node = new ScriptedNode(...args);
      node.node.broker.partitions.cleaner.limits.chunkBytes = chunkBytes;
      return node;
    },
  }).create({ "retention.ms": "-1" });
  for (let index = 0; index < count; index += 1)
    expect(produceBatch(log.leader, batchAt(index, keys))?.errorCode).toBe(ErrorCode.NONE);
  return log.offload(count);
}

function prefixOf({ cluster }: Tiered) {
  return cluster.image.prefixOf(slot);
}

function awaitStep(log: Tiered): void {
  const { version } = prefixOf(log);
  for (let ticks = 0; prefixOf(log).version === version; ticks += 1) {
    expect(ticks).toBeLessThan(1000);
    log.cluster.tick(20, 20);
  }
}

function offsetsFrom(first: number): number[] {
  return Array.from({ length: count - first }, (_, i) => first + i);
}

/** Leaves out the empty batch that stands for a gap. */
function tableOf(log: Tiered, keys: number): number[] {
  return log.read().filter((offset) => offset >= count - keys);
}

describe("compaction of a remote prefix", () => {
  for (const nodes of [1, 3])
    test(`a long history of a small table survives a restart after every step (${nodes} nodes)`, () => {
      const keys = 20;
      const log = offloadedLog(keys, nodes);
      log.configure({ "cleanup.policy": "compact" });
      let steps = 0;
      let peakBytes = 0;
      for (; prefixOf(log).dirtyStart >= 0; steps += 1) {
        expect(steps).toBeLessThan(200);
        awaitStep(log);
        peakBytes = Math.max(peakBytes, totalBytes(prefixOf(log).chunks));
        log.leader.powerCut();
        if (steps % 8 === 0) expect(tableOf(log, keys)).toEqual(offsetsFrom(count - keys));
      }
      expect(steps).toBeGreaterThan(10);
      expect(peakBytes).toBeLessThan(2.5 * keys * valueBytes);
      expect([prefixOf(log).isRemote, log.read()]).toEqual([false, offsetsFrom(count - keys)]);
      expect(Number(produceBatch(log.leader, batchAt(count - 1, keys))?.baseOffset)).toBe(
        count - 1,
      );
    });

  test("a table without updates is written once", () => {
    const log = offloadedLog(count);
    log.configure({ "cleanup.policy": "compact" });
    while (prefixOf(log).dirtyStart >= 0) awaitStep(log);
    const { stats } = log.leader.node.broker.partitions.cleaner;
    expect(stats.writtenBytes).toBeLessThan(1.25 * count * valueBytes);
    expect(stats.readBytes).toBeLessThan(4.5 * count * valueBytes);
    expect(log.read()).toEqual(offsetsFrom(0));
  });

  test("a retry is recognized during the download, which a change of the policy ends", () => {
    const log = offloadedLog(count);
    log.configure({ "cleanup.policy": "compact" });
    awaitStep(log);
    expect(localEndOf(prefixOf(log))).toBeWithin(1, count / 4);
    log.configure({ "cleanup.policy": "delete", ...allRemote });
    const node = log.leader.powerCut();
    expect(Number(produceBatch(node, batchAt(count - 1, count))?.baseOffset)).toBe(count - 1);
    expect(log.wait().read()).toEqual(offsetsFrom(0));
    expect([log.write(1).wait().offsets, localEndOf(prefixOf(log))]).toEqual([
      [0, count + 1, count + 1],
      0,
    ]);
  });
});

test("tiered storage: segment.bytes cannot split a compacted prefix into over 256 chunks", () => {
  const log = new Tiered({ chunkBytes: 100_000 }).create({
    "remote.storage.enable": "false",
    "cleanup.policy": "compact",
    "segment.ms": "1",
  });
  const batchCount = 600;
  for (let index = 0; index < batchCount; index += 1)
    produceBatch(log.leader, batchAt(index, batchCount));
  expect(prefixOf(log.wait()).end).toBe(batchCount);
  log.configure({ "remote.storage.enable": "true" });
  const { image } = log.leader;
  // Below the config's minimum, to keep the test small.
  Object.defineProperty(image.topicByName("t"), "segmentBytes", { value: valueBytes });
  expect(log.wait().offsets[2]).toBe(batchCount);
  expect(chunkCount(image.remoteLogOf(slot).chunks)).toBeWithin(128, 257);
});
