// The idempotent producer against a cluster that moves leaders, rejects requests and drops
// connections before and after appending. For every seed, each record must be stored once, in
// order, at the acknowledged offset.

import { describe, expect, test } from "bun:test";
import { Client } from "../../../src/client/client.ts";
import { Codec } from "../../../src/contracts/log/batch_summary.ts";
import { Random } from "../../../src/base/random.ts";
import { replaceRecords } from "../../../src/wire/batch.ts";
import { DecodeRejection } from "../../../src/wire/rejection.ts";
import { readBatch } from "../../../src/wire/records.ts";
import { FakeCluster } from "../../harness/servers/fake_cluster.ts";

const partitions = 3;
const records = 900;

interface Run {
  readonly cluster: FakeCluster;
  /** The values of each partition, by offset. */
  readonly stored: readonly (readonly string[])[];
  /** For each record, the acknowledged "partition@offset" or the error message. */
  readonly results: readonly string[];
}

async function runProducer(seed: number, faults: FakeCluster["faults"]): Promise<Run> {
  // The cluster has its own stream, so the seed alone decides which batch meets the first fault.
  const random = new Random([seed, 2, 3, 4], 0);
  const faultRandom = new Random([seed, 2, 3, 4], 1);
  const chance = (): number => faultRandom.uint32() / 2 ** 32;
  const cluster = new FakeCluster(3, partitions, chance);
  cluster.faults = faults;
  const client = new Client({ bootstrap: cluster.addresses, retryMs: 30_000 });
  const results: string[] = new Array<string>(records).fill("nothing");
  try {
    const producer = client.producer({ batchBytes: 300, lingerMs: 0 });
    for (let i = 0; i < records; i += 1) {
      producer.enqueue(
        { topic: "t", partition: i % partitions, value: `${i}` },
        (error, delivered) => {
          results[i] =
            error === null ? `${delivered?.partition}@${delivered?.offset}` : error.message;
        },
      );
      if (random.below(20) === 0) await Bun.sleep(0);
    }
    await producer.flush();
  } finally {
    await client.close();
    cluster.stop();
  }
  const stored = cluster.partitions.map(({ batches }) =>
    batches.flatMap((batch) => {
      const found = readBatch(batch);
      if (found instanceof DecodeRejection) throw new Error("a batch that cannot be read");
      return found.map(({ value }) => new TextDecoder().decode(value ?? new Uint8Array(0)));
    }),
  );
  return { cluster, stored, results };
}

function expectOnceInOrder({ stored, results }: Run): void {
  for (let partition = 0; partition < partitions; partition += 1) {
    const sent = Array.from({ length: records }, (_, i) => i).filter(
      (i) => i % partitions === partition,
    );
    expect(stored[partition]).toEqual(sent.map(String));
    expect(sent.map((i) => results[i])).toEqual(sent.map((_, index) => `${partition}@${index}`));
  }
}

describe("client: an idempotent producer", () => {
  const noFaults = {
    disconnectBefore: 0,
    disconnectAfter: 0,
    reject: 0,
    move: 0,
    loseLeadership: 0,
  };

  test("client: without faults every batch arrives at the first attempt", async () => {
    const run = await runProducer(1, noFaults);
    expectOnceInOrder(run);
    expect(run.cluster.counts).toMatchObject({ duplicates: 0, gaps: 0 });
  });

  test("client: records that wait for a leader share a batch", async () => {
    const cluster = new FakeCluster(1, 1, Math.random);
    const client = new Client({ bootstrap: cluster.addresses });
    try {
      const producer = client.producer({ lingerMs: 0 });
      await producer.send({ topic: "t", value: "first" });
      // Each flush sends what it can, and no response arrives before the last one.
      const flushes = Array.from({ length: 100 }, (_, i) => {
        producer.enqueue({ topic: "t", value: `${i}` });
        return producer.flush();
      });
      await Promise.all(flushes);
      expect(cluster.partitions[0]?.end).toBe(101);
      expect(cluster.partitions[0]?.batches.length).toBeLessThan(10);
    } finally {
      await client.close();
      cluster.stop();
    }
  });

  test("client: a producer follows a leader hint without new metadata", async () => {
    const cluster = new FakeCluster(3, partitions, () => 1);
    const client = new Client({ bootstrap: cluster.addresses });
    try {
      const producer = client.producer({ deliveryTimeoutMs: 4000 });
      const record = { topic: "t", partition: 1, value: "x" };
      await producer.send(record);
      for (const node of cluster.addresses.keys()) cluster.isolated.add(node);
      cluster.moveLeader(record.partition);
      expect(await producer.send(record)).toMatchObject({ offset: 1 });
    } finally {
      await client.close();
      cluster.stop();
    }
  });

  test("client: a producer backs off if a leader hint repeats", async () => {
    const cluster = new FakeCluster(3, partitions, () => 0.5);
    cluster.faults = { ...noFaults, loseLeadership: 1 };
    const client = new Client({ bootstrap: cluster.addresses });
    try {
      const producer = client.producer({ deliveryTimeoutMs: 500 });
      const outcome = await producer.send({ topic: "t", partition: 1, value: "x" }).catch(String);
      expect(outcome).toContain("not delivered in time");
      expect(cluster.counts.loseLeadership).toBeLessThan(10);
    } finally {
      await client.close();
      cluster.stop();
    }
  });

  test("client: records without a key spread although no batch fills", async () => {
    const cluster = new FakeCluster(1, 2, () => 1);
    const client = new Client({ bootstrap: cluster.addresses });
    try {
      const producer = client.producer({ batchBytes: 1000, lingerMs: 0 });
      for (let i = 0; i < 12; i += 1) await producer.send({ topic: "t", value: "x".repeat(400) });
      expect(cluster.partitions.map(({ end }) => end)).toEqual([6, 6]);
    } finally {
      await client.close();
      cluster.stop();
    }
  });

  for (const fault of [
    "disconnectBefore",
    "disconnectAfter",
    "reject",
    "move",
    "loseLeadership",
  ] as const) {
    test(`client: each record is stored once, in order (${fault})`, async () => {
      const run = await runProducer(7, { ...noFaults, [fault]: 0.08 });
      expectOnceInOrder(run);
      expect(run.cluster.counts[fault]).toBeGreaterThan(0);
      // Batches appended before the disconnect were resent and deduplicated.
      if (fault === "disconnectAfter") expect(run.cluster.counts.duplicates).toBeGreaterThan(0);
    });
  }

  for (let seed = 1; seed <= 12; seed += 1) {
    test(`client: each record is stored once, in order (all faults, seed ${seed})`, async () => {
      const run = await runProducer(seed, {
        disconnectBefore: 0.03,
        disconnectAfter: 0.03,
        reject: 0.05,
        move: 0.03,
        loseLeadership: 0.03,
      });
      expectOnceInOrder(run);
    });
  }

  test("client: the producer resets its ID without loss or duplicates when the leader loses its state", async () => {
    const random = new Random([5, 5, 5, 5], 0);
    const cluster = new FakeCluster(2, 1, () => random.uint32() / 2 ** 32);
    const client = new Client({ bootstrap: cluster.addresses });
    try {
      const producer = client.producer({ batchBytes: 200, lingerMs: 0 });
      const send = (i: number) => producer.send({ topic: "t", value: `${i}` });
      for (let i = 0; i < 5; i += 1) await send(i);
      cluster.partitions[0]?.producers.clear();
      const rest = await Promise.all(Array.from({ length: 50 }, (_, i) => send(5 + i)));
      expect(rest.map(({ offset }) => offset)).toEqual(Array.from({ length: 50 }, (_, i) => 5 + i));
      expect(cluster.counts.gaps).toBeGreaterThan(0);
    } finally {
      await client.close();
      cluster.stop();
    }
  });

  test("client: records after an expired but appended batch are not mistaken for duplicates", async () => {
    const cluster = new FakeCluster(2, 1, () => 0.5);
    const client = new Client({ bootstrap: cluster.addresses });
    try {
      const producer = client.producer({ lingerMs: 0, deliveryTimeoutMs: 3000 });
      await producer.send({ topic: "t", value: "first" });
      cluster.faults = { ...noFaults, loseLeadership: 1 };
      const expired = producer.send({ topic: "t", value: "expired" });
      await expect(expired).rejects.toThrow("whether they were appended is unknown");
      await expired.catch(() => {});
      cluster.faults = noFaults;
      const offsets = [];
      for (const value of ["second", "third"])
        offsets.push((await producer.send({ topic: "t", value })).offset);
      expect(offsets).toEqual([2, 3]);
      expect(cluster.partitions[0]?.end).toBe(4);
    } finally {
      await client.close();
      cluster.stop();
    }
  });

  test("client: a delivery timeout reports whether the records may have been appended", async () => {
    // Always picks the last error, NOT_ENOUGH_REPLICAS, which is returned before the append.
    const cluster = new FakeCluster(3, partitions, () => 0.99);
    cluster.faults = { ...noFaults, reject: 1 };
    const client = new Client({ bootstrap: cluster.addresses });
    try {
      const producer = client.producer({ lingerMs: 0, deliveryTimeoutMs: 300 });
      const message = await producer.send({ topic: "t", value: "x" }).catch(String);
      expect(message).toContain("not delivered in time; they were not appended");
      expect(cluster.partitions.map(({ end }) => end)).toEqual([0, 0, 0]);
    } finally {
      await client.close();
      cluster.stop();
    }
  });
});

test("client: a consumer times out on an unreadable partition even while others make progress", async () => {
  const cluster = new FakeCluster(3, partitions, () => 1);
  const client = new Client({ bootstrap: cluster.addresses });
  try {
    const producer = client.producer({ lingerMs: 0 });
    for (let partition = 0; partition < partitions; partition += 1)
      await producer.send({ topic: "t", partition, value: "one" });
    cluster.unreadable.add(1);
    const seen: number[] = [];
    const read = async (): Promise<void> => {
      const consumer = client.consumer([{ topic: "t" }], { retryMs: 300, maxWaitMs: 10 });
      for await (const { partition } of consumer) seen.push(partition);
    };
    expect(await read().catch(String)).toContain("offset 0 cannot be read");
    expect(seen.toSorted()).toEqual([0, 2]);
  } finally {
    await client.close();
    cluster.stop();
  }
});

test("client: a decompression error names the partition and offset", async () => {
  const cluster = new FakeCluster(1, 1, () => 1);
  const client = new Client({ bootstrap: cluster.addresses });
  try {
    const producer = client.producer({ lingerMs: 0 });
    for (const value of ["one", "two"]) await producer.send({ topic: "t", value });
    const { batches = [] } = cluster.partitions[0] ?? {};
    const truncatedGzip = Buffer.from([0x1f, 0x8b, 8, 0xff, 0xff]);
    batches[1] = replaceRecords(batches[1] ?? truncatedGzip, truncatedGzip, Codec.gzip);
    const read = async (): Promise<void> => {
      for await (const _batch of client.consumer([{ topic: "t" }], { maxWaitMs: 10 }));
    };
    expect(await read().catch(String)).toContain("t/0 at offset 1: the records cannot be");
  } finally {
    await client.close();
    cluster.stop();
  }
});

test("client: the client moves on from a bootstrap node with stale metadata", async () => {
  const cluster = new FakeCluster(3, partitions, () => 1);
  cluster.isolated.add(0);
  const client = new Client({ bootstrap: cluster.addresses, retryMs: 2_000 });
  try {
    const producer = client.producer({ lingerMs: 0, deliveryTimeoutMs: 2_000 });
    expect((await producer.send({ topic: "t", partition: 0, value: "x" })).offset).toBe(0);
    cluster.isolated.add(1);
    expect((await client.admin.cluster()).controller).toBe(0);
  } finally {
    await client.close();
    cluster.stop();
  }
});

test("client: without a controller, frozen nodes do not hold up requests for their timeout", async () => {
  const cluster = new FakeCluster(3, partitions, () => 1);
  cluster.isolated.add(0);
  cluster.frozen.add(1).add(2);
  const client = new Client({ bootstrap: cluster.addresses, requestTimeoutMs: 3_600_000 });
  try {
    expect((await client.admin.cluster()).controller).toBe(-1);
  } finally {
    await client.close();
    cluster.stop();
  }
}, 60_000);

test("client: a frozen bootstrap node costs only the connect timeout", async () => {
  const cluster = new FakeCluster(3, partitions, () => 1);
  cluster.frozen.add(0);
  const timeouts = { connectTimeoutMs: 200, requestTimeoutMs: 3_600_000 };
  const client = new Client({ bootstrap: cluster.addresses, ...timeouts });
  try {
    expect((await client.admin.cluster()).nodes).toHaveLength(3);
  } finally {
    await client.close();
    cluster.stop();
  }
}, 10_000);

/** Runs `use` with a client that is connected to every node, and whose request timeout never expires. */
async function withOpenConnections(use: (client: Client, cluster: FakeCluster) => Promise<void>) {
  const cluster = new FakeCluster(3, partitions, () => 1);
  const timeouts = { connectTimeoutMs: 1000, requestTimeoutMs: 3_600_000 };
  const client = new Client({ bootstrap: cluster.addresses, ...timeouts });
  try {
    await client.admin.health();
    await use(client, cluster);
  } finally {
    await client.close();
    cluster.stop();
  }
}

test("client: without a controller, a node that freezes on an open connection is skipped", async () => {
  await withOpenConnections(async (client, cluster) => {
    cluster.isolated.add(0);
    cluster.frozen.add(1);
    expect((await client.admin.cluster()).controller).toBe(0);
  });
}, 20_000);

// The client gets its metadata from node 0.
test.each([0, 1])(
  "client: a health report waits only its own timeout for frozen node %d",
  async (frozen) => {
    await withOpenConnections(async (client, cluster) => {
      cluster.frozen.add(frozen);
      expect((await client.admin.health(500)).nodes[frozen]?.reachable).toBe(false);
    });
  },
  20_000,
);
