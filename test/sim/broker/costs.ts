// Checks that the cost of background work grows no faster than the work. A scenario runs on the virtual
// clock at several sizes, and counts bytes and requests instead of time.

import { expect, test } from "bun:test";
import type { Input } from "../../../src/contracts/host/node_contract.ts";
import { ScriptedCluster, ScriptedNode, type ScriptedOptions } from "../scripted.ts";

export interface Scale {
  readonly partitions: number;
  /** Multiplies the data of each partition. */
  readonly size: number;
}

/** Over all nodes. Reads and writes are those of logs, chunk files and the bucket. */
interface Cost {
  readBytes: number;
  writtenBytes: number;
  /** Between nodes, including the metadata. */
  networkBytes: number;
  /** Client requests, peer messages, disk reads, chunk tasks, proposals and bucket requests. */
  requests: number;
}

const growthMax = 1.25;
const sizes = [1, 4] as const;
const requestKinds = new Set<Input["kind"]>([
  "request",
  "peer",
  "proposed",
  "read-done",
  "batch-read",
  "digest-read",
  "headers-read",
  "chunk-task-done",
]);

/** A cluster that records the cost per useful byte of each measured activity. */
export class Meter {
  readonly cluster: ScriptedCluster;
  readonly results = new Map<string, Cost>();
  readonly #own = { requests: 0 };

  constructor(
    nodes: number,
    options: ScriptedOptions = {},
    onStart?: (node: ScriptedNode) => void,
  ) {
    const own = this.#own;
    class CountingNode extends ScriptedNode {
      override step(input: Input): void {
        if (requestKinds.has(input.kind)) own.requests += 1;
        super.step(input);
      }
    }
    this.cluster = new ScriptedCluster(nodes, {
      ...options,
      createNode(...args) {
        const node = new CountingNode(...args);
        onStart?.(node);
        return node;
      },
    });
  }

  /** `usefulBytes` is what the activity is for, such as the size of the records that it delivers. */
  measure(activity: string, usefulBytes: number, action: () => void): void {
    const before = this.#totals();
    action();
    const cost = this.#totals();
    for (const name of namesOf(cost)) cost[name] = (cost[name] - before[name]) / usefulBytes;
    this.results.set(activity, cost);
  }

  /** Ticks until `isDone`, for at most ten virtual minutes. */
  runUntil(isDone: () => boolean, stepMs = 50): void {
    for (let elapsedMs = 0; !isDone(); elapsedMs += stepMs) {
      if (elapsedMs > 600_000) throw new Error("the activity did not finish");
      this.cluster.tick(stepMs, stepMs);
    }
  }

  #totals(): Cost {
    const { bucket, nodes } = this.cluster;
    const { readBytes, writtenBytes } = bucket;
    const requests = this.#own.requests + bucket.requestCount;
    const cost = { readBytes, writtenBytes, networkBytes: 0, requests };
    for (const { machine } of nodes.values()) {
      for (const store of [machine.drive.log, machine.drive.chunks]) {
        cost.readBytes += store.readBytes;
        cost.writtenBytes += store.writtenBytes;
      }
      cost.networkBytes += machine.traffic.data.bytesOut + machine.traffic.control.bytesOut;
    }
    return cost;
  }
}

function namesOf(cost: Cost): (keyof Cost)[] {
  return Object.keys(cost) as (keyof Cost)[];
}

/**
 * Defines tests that run `scenario` with 1, 100 and 2,000 partitions and at two data sizes. They fail
 * if a cost per useful byte grows by over 25% from one scale to a larger one. The runner finds the
 * largest only if the calling file contains its tag, "[long]".
 */
export function testCosts(name: string, scenario: (scale: Scale) => Meter): void {
  const check = (counts: readonly number[]): void => {
    const runs = counts
      .flatMap((partitions) => sizes.map((size) => ({ partitions, size })))
      .map((scale) => ({ ...scale, results: scenario(scale).results }));
    const problems: string[] = [];
    for (const small of runs)
      for (const large of runs) {
        const isLarger =
          (large.size === small.size && large.partitions > small.partitions) ||
          (large.size > small.size && large.partitions === small.partitions);
        if (!isLarger) continue;
        expect([...large.results.keys()]).toEqual([...small.results.keys()]);
        for (const [activity, from] of small.results)
          for (const cost of namesOf(from)) {
            const to = large.results.get(activity)?.[cost] ?? Infinity;
            if (to <= growthMax * from[cost]) continue;
            const scales = [small, large].map((each) => `${each.partitions} x ${each.size}`);
            const figures = [from[cost], to].map((figure) => figure.toPrecision(3));
            problems.push(`${activity}, ${cost}, ${scales.join(" to ")}: ${figures.join(" to ")}`);
          }
      }
    expect(runs[0]?.results.size).toBeGreaterThan(0);
    expect(problems).toEqual([]);
  };
  test(`costs: ${name} (1 and 100 partitions)`, () => check([1, 100]), 120_000);
  test(`[long] costs: ${name} (up to 2,000 partitions)`, () => check([1, 100, 2000]), 3_600_000);
}
