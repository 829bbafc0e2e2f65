// Retries and deletions of dead jobs that race on three nodes, one of which fails.

import { expect, test } from "bun:test";
import { Client, PermanentError } from "../../src/client/client.ts";
import { shardOf } from "../../src/core/coordinator/runtime/runtime.ts";
import { Cluster } from "../harness/servers/cluster.ts";

const jobCount = 600;
const keyCount = 20;
const once = { untilEmpty: true, concurrency: 50, onError() {} };

test("dead jobs: a job is deleted or runs once, also if the deciding node is killed", async () => {
  const cluster = await Cluster.start(3, { node: { "kafka.offsets_topic_num_partitions": 3 } });
  try {
    const bootstrap = [...cluster.servers.values()].map(({ address }) => address);
    await using first = new Client({ bootstrap });
    await using second = new Client({ bootstrap });
    const queue = first.queue<number>("jobs");
    await queue.declare({ partitions: 3 });
    const values = Array.from({ length: jobCount }, (_, n) => n);
    await Promise.all(values.map((n) => queue.send(n, { key: `${n % keyCount}` })));
    await queue.work(() => Promise.reject(new PermanentError("down")), once);
    expect((await queue.counts()).dead).toBe(jobCount);
    const { partitions } = await first.admin.topic("__consumer_offsets");
    const decider = partitions[shardOf("jobs.redrive", partitions.length)]?.leader ?? -1;

    const deleted = new Map<number, number>();
    for (let n = 0; n < keyCount; n += 1) {
      const key = `${n}`;
      const redrive = () => queue.redrive({ key });
      // It fails if an interrupted redrive has claimed the jobs.
      const remove = () =>
        second
          .queue("jobs")
          .deleteDead({ key })
          .then(
            (count) => deleted.set(n, count),
            () => {},
          );
      const calls = Promise.all(n % 2 === 0 ? [redrive(), remove()] : [remove(), redrive()]);
      if (n === keyCount / 2) await cluster.server(decider).kill9();
      await calls;
    }

    const runs: number[] = [];
    await queue.work(({ value }) => void runs.push(value), once);
    expect(new Set(runs).size).toBe(runs.length);
    for (const [n, count] of deleted) {
      const total = count + runs.filter((value) => value % keyCount === n).length;
      // A count lacks the jobs of a request whose response was lost.
      if (n === keyCount / 2) expect(total).toBeLessThanOrEqual(jobCount / keyCount);
      else expect(total).toBe(jobCount / keyCount);
    }
    expect(deleted.size).toBeGreaterThanOrEqual(keyCount - 1);
    expect(await Array.fromAsync(queue.jobs({ state: "dead" }))).toEqual([]);
  } finally {
    await cluster.dispose();
  }
}, 120_000);
