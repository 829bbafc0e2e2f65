// The idempotent producer against a cluster that moves leaders, cuts connections before and after it
// appends, and refuses: whatever a seed makes happen, each record is there once, in order, at the
// offset that its sender was told.

import { describe, expect, test } from "bun:test";
import { Client } from "../../src/client/client.ts";
import { Codec } from "../../src/base/batch_summary.ts";
import { Random } from "../../src/base/random.ts";
import { withSection } from "../../src/wire/batch.ts";
import { DecodeRefusal } from "../../src/wire/refusal.ts";
import { readBatch } from "../../src/wire/records.ts";
import { FakeCluster } from "../harness/servers/fake_cluster.ts";

const partitions = 3;
const records = 900;

interface Life {
  readonly cluster: FakeCluster;
  /** What each partition holds, by offset. */
  readonly stored: readonly (readonly string[])[];
  /** "partition@offset" that the sender of each record was told; an error's words otherwise. */
  readonly told: readonly string[];
}

async function live(seed: number, faults: FakeCluster["faults"]): Promise<Life> {
  const random = new Random([seed, 2, 3, 4], 0);
  const chance = (): number => random.uint32() / 2 ** 32;
  const cluster = new FakeCluster(3, partitions, chance);
  cluster.faults = faults;
  const client = new Client({ bootstrap: cluster.addresses, retryMs: 30_000 });
  const told: string[] = new Array<string>(records).fill("nothing");
  try {
    const producer = client.producer({ batchBytes: 300, lingerMs: 0 });
    for (let i = 0; i < records; i += 1) {
      producer.enqueue({ topic: "t", partition: i % partitions, value: `${i}` }, (error, place) => {
        told[i] = error === null ? `${place?.partition}@${place?.offset}` : error.message;
      });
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
      if (found instanceof DecodeRefusal) throw new Error("a batch that cannot be read");
      return found.map(({ value }) => new TextDecoder().decode(value ?? new Uint8Array(0)));
    }),
  );
  return { cluster, stored, told };
}

function expectOnceInOrder({ stored, told }: Life): void {
  for (let partition = 0; partition < partitions; partition += 1) {
    const sent = Array.from({ length: records }, (_, i) => i).filter(
      (i) => i % partitions === partition,
    );
    expect(stored[partition]).toEqual(sent.map(String));
    expect(sent.map((i) => told[i])).toEqual(sent.map((_, index) => `${partition}@${index}`));
  }
}

describe("client: an idempotent producer", () => {
  const single = { disconnectBefore: 0, disconnectAfter: 0, reject: 0, move: 0, loseLeadership: 0 };

  test("client: without faults every batch arrives at the first attempt", async () => {
    const life = await live(1, single);
    expectOnceInOrder(life);
    expect(life.cluster.counts).toMatchObject({ duplicates: 0, gaps: 0 });
  });

  for (const fault of [
    "disconnectBefore",
    "disconnectAfter",
    "reject",
    "move",
    "loseLeadership",
  ] as const) {
    test(`client: each record is there once, in order (${fault})`, async () => {
      const life = await live(7, { ...single, [fault]: 0.08 });
      expectOnceInOrder(life);
      expect(life.cluster.counts[fault]).toBeGreaterThan(0);
      // What was appended before the cut came again, and was known.
      if (fault === "disconnectAfter") expect(life.cluster.counts.duplicates).toBeGreaterThan(0);
    });
  }

  for (let seed = 1; seed <= 12; seed += 1) {
    test(`client: each record is there once, in order (everything, seed ${seed})`, async () => {
      const life = await live(seed, {
        ...{ disconnectBefore: 0.03, disconnectAfter: 0.03, reject: 0.05 },
        ...{ move: 0.03, loseLeadership: 0.03 },
      });
      expectOnceInOrder(life);
    });
  }

  test("client: a leader that forgot its producers gets a new one, and no record is lost or doubled", async () => {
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

  test("client: what comes behind a batch that was given up and is there is no repetition of it", async () => {
    const cluster = new FakeCluster(2, 1, () => 0.5);
    const client = new Client({ bootstrap: cluster.addresses });
    try {
      const producer = client.producer({ lingerMs: 0, deliveryMs: 300 });
      await producer.send({ topic: "t", value: "first" });
      cluster.faults = { ...single, loseLeadership: 1 };
      const given = producer.send({ topic: "t", value: "given up" });
      expect(given).rejects.toThrow("whether they were appended is unknown");
      await given.catch(() => {});
      cluster.faults = single;
      const places = [];
      for (const value of ["second", "third"])
        places.push((await producer.send({ topic: "t", value })).offset);
      expect(places).toEqual([2, 3]);
      expect(cluster.partitions[0]?.end).toBe(4);
    } finally {
      await client.close();
      cluster.stop();
    }
  });

  test("client: what cannot be delivered in time is given up, and says whether it may be there", async () => {
    // Always the last refusal of the list: too few copies, before anything is appended.
    const cluster = new FakeCluster(3, partitions, () => 0.99);
    cluster.faults = { ...single, reject: 1 };
    const client = new Client({ bootstrap: cluster.addresses });
    try {
      const producer = client.producer({ lingerMs: 0, deliveryMs: 300 });
      const words = await producer.send({ topic: "t", value: "x" }).catch(String);
      expect(words).toContain("not delivered in time; they were not appended");
      expect(cluster.partitions.map(({ end }) => end)).toEqual([0, 0, 0]);
    } finally {
      await client.close();
      cluster.stop();
    }
  });
});

test("client: a consumer gives up on what nobody can read, though other partitions are read", async () => {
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

test("client: where a batch cannot be decompressed is told", async () => {
  const cluster = new FakeCluster(1, 1, () => 1);
  const client = new Client({ bootstrap: cluster.addresses });
  try {
    const producer = client.producer({ lingerMs: 0 });
    for (const value of ["one", "two"]) await producer.send({ topic: "t", value });
    const { batches = [] } = cluster.partitions[0] ?? {};
    const begun = Buffer.from([0x1f, 0x8b, 8, 0xff, 0xff]);
    batches[1] = withSection(batches[1] ?? begun, begun, Codec.gzip);
    const read = async (): Promise<void> => {
      for await (const _batch of client.consumer([{ topic: "t" }], { maxWaitMs: 10 }));
    };
    expect(await read().catch(String)).toContain("t/0 at offset 1: the records cannot be");
  } finally {
    await client.close();
    cluster.stop();
  }
});

test("client: a node that was left behind is not asked for ever, though it is the first one", async () => {
  const cluster = new FakeCluster(3, partitions, () => 1);
  cluster.isolated.add(0);
  const client = new Client({ bootstrap: cluster.addresses, retryMs: 2_000 });
  try {
    const producer = client.producer({ lingerMs: 0, deliveryMs: 2_000 });
    expect((await producer.send({ topic: "t", partition: 0, value: "x" })).offset).toBe(0);
    cluster.isolated.add(1);
    expect((await client.admin.cluster()).controller).toBe(0);
  } finally {
    await client.close();
    cluster.stop();
  }
});
