// What the crash of a worker costs the records that it held, with and without an order (ADR 176).

import { expect, test } from "bun:test";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { QueueConfig } from "../../../src/contracts/log/share.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { record } from "./data_requests.ts";
import { declare, enqueue, progressOf, startQueue, Worker } from "./share_requests.ts";

for (const order of ["none", "key"]) {
  /** A queue with one record, which `crash` delivers to a new worker whose lock then expires. */
  const start = (configs: Record<string, string> = {}) => {
    const cluster = startQueue({});
    const all = { [QueueConfig.order]: order, [QueueConfig.backoffMs]: "0", ...configs };
    const groupConfigs = Object.entries(all).map(([name, value]) => ({ name, value }));
    expect(declare(cluster, { groupConfigs }).errorCode).toBe(ErrorCode.NONE);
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
    const [kafka, unrenewed] = [start(), start({ "share.renew.acknowledge.enable": "false" })];
    expect(kafka.crashes(5, { confirmsStarts: false })).toBe("1 2 3 4 5");
    expect(unrenewed.crashes(5)).toBe("1 2 3 4 5");
    expect([kafka.deadCount(), unrenewed.deadCount()]).toEqual([1, 1]);
  });
}
