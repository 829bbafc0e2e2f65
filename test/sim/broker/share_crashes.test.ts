// What the crash of a worker costs the records that it held, with and without an order.

import { expect, test } from "bun:test";
import { ErrorCode } from "../../../src/base/error_code.ts";
import {
  AcknowledgeType,
  QueueConfig,
  ShareSessionEpoch,
} from "../../../src/contracts/log/share.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import type { ScriptedOptions } from "../scripted.ts";
import { record } from "./data_requests.ts";
import { failOver } from "./coordinator_faults.ts";
import {
  acquiredIn,
  declareWith,
  enqueue,
  keyIn,
  otherPartition,
  progressOf,
  startQueue,
  Worker,
} from "./share_requests.ts";

for (const order of ["none", "key"]) {
  /** A queue with one record, which `crash` delivers to a new worker whose lock then expires. */
  const start = (configs: Record<string, string> = {}) => {
    const cluster = startQueue({});
    declareWith(cluster, { [QueueConfig.order]: order, [QueueConfig.backoffMs]: "0", ...configs });
    enqueue(cluster, buildBatch([record("job", undefined, null)]));
    let workerCount = 0;
    /** Returns the delivery count, with "?" if the delivery was provisional, or "-" if there was none. */
    const crash = ({ hasStarted = false, confirmsStarts = true } = {}) => {
      const worker = new Worker(cluster, `worker-${workerCount++}`);
      const { responses } = worker.fetch({ includeAbandoned: true, confirmsStarts });
      const range = responses[0]?.partitions[0]?.acquiredRecords[0];
      if (hasStarted) expect(worker.settle(0, 0, "renew")).toBe(ErrorCode.NONE);
      cluster.tick(31_000, 500);
      return range ? `${range.deliveryCount}${range.isProvisional ? "?" : ""}` : "-";
    };
    const crashes = (count: number, options?: Parameters<typeof crash>[0]) =>
      Array.from({ length: count }, () => crash(options)).join(" ");
    return { crashes, deadCount: () => progressOf(cluster)?.dead };
  };

  test(`crashes: only a record that has started runs out of attempts (order ${order})`, () => {
    const { crashes, deadCount } = start();
    expect(crashes(7)).toBe("1 2 3? 3? 3? 3? 3?");
    expect(deadCount()).toBe(0);
    expect(crashes(3, { hasStarted: true })).toBe("3? 4? 5?");
    expect(deadCount()).toBe(1);
  });

  test(`crashes: a delivery that does not count is followed by a backoff (order ${order})`, () => {
    const { crashes } = start({ [QueueConfig.backoffMs]: "10000" });
    expect(crashes(8)).toBe("1 - 2 - 3? - 3? -");
  });

  test(`crashes: every delivery counts if the worker cannot confirm a start (order ${order})`, () => {
    const kafka = start();
    const unrenewed = start({ "share.renew.acknowledge.enable": "false" });
    expect(kafka.crashes(5, { confirmsStarts: false })).toBe("1 2 3 4 5");
    expect(unrenewed.crashes(5)).toBe("1 2 3 4 5");
    expect([kafka.deadCount(), unrenewed.deadCount()]).toEqual([1, 1]);
  });

  /** A queue on three nodes, with two jobs in each partition. */
  const startWide = (options: ScriptedOptions = {}, nodes = 3) => {
    const cluster = startQueue({}, nodes, options);
    const configs = { [QueueConfig.order]: order, [QueueConfig.attempts]: "2" };
    declareWith(cluster, { ...configs, [QueueConfig.backoffMs]: "0" });
    for (const index of [0, 1, 2])
      enqueue(
        cluster,
        buildBatch(["a", "b"].map((key) => record("job", undefined, keyIn(index, key)))),
        index,
      );
    let workerCount = 0;
    /** Receives jobs one by one, like the loops of an HTTP worker, until none is left. */
    const receiveAll = (indexes = [0, 1, 2]) => {
      const held = [];
      for (const index of indexes)
        for (;;) {
          const worker = new Worker(cluster, `loop-${workerCount++}`, index);
          const shareSessionEpoch = ShareSessionEpoch.sessionless;
          const ranges = acquiredIn(worker.fetch({ maxRecords: 1, shareSessionEpoch }));
          if (!ranges) break;
          const offset = parseInt(ranges, 10);
          const settle = (type: number) => {
            const topics = worker.acknowledging(offset, offset, type);
            worker.await(worker.start("ShareAcknowledge", { topics, shareSessionEpoch }));
          };
          held.push({ name: `${index}:${offset}`, index, worker, settle });
        }
      return held;
    };
    /** Job 1:1 ends the process, with all that it holds. Returns the dead letters of each partition. */
    const work = () => {
      for (let held = receiveAll(); held.length > 0; held = receiveAll())
        if (held.some(({ name }) => name === "1:1")) cluster.tick(31_000, 500);
        else for (const { settle } of held) settle(AcknowledgeType.accept);
      return [0, 1, 2]
        .map((index) => progressOf(cluster, index))
        .map((each) => ({ dead: each?.dead, lag: each?.lag }));
    };
    return { cluster, receiveAll, work };
  };
  const onlyCulprit = [0, 1, 0].map((dead) => ({ dead, lag: 0 }));

  test(`crashes: a job that kills its process is the only dead letter, on any leader (order ${order})`, () => {
    expect(startWide().work()).toEqual(onlyCulprit);
  });

  test(`crashes: a last attempt that a neighbor has killed is repeated (order ${order})`, () => {
    const { receiveAll, work } = startWide({}, 1);
    for (const { settle } of receiveAll()) settle(AcknowledgeType.release);
    expect(work()).toEqual(onlyCulprit);
  });

  if (order === "none")
    test("crashes: a running suspect keeps the turn, and a crashed leader loses it", () => {
      const { cluster, receiveAll } = startWide();
      const first = otherPartition(cluster);
      const second = (first + 1) % 3;
      expect(receiveAll([first])).toHaveLength(2);
      cluster.tick(2000, 500);
      expect(receiveAll([second])).toHaveLength(2);
      cluster.tick(31_000, 500);
      const [suspect, ...others] = receiveAll([second, first]);
      cluster.tick(10_000, 500);
      expect([suspect?.index, others, receiveAll([second])]).toEqual([first, [], []]);
      if (suspect !== undefined) failOver(suspect.worker.node);
      cluster.tick(6000, 500);
      expect(receiveAll([second])).toHaveLength(1);
    });
}
