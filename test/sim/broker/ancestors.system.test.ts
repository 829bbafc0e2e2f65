// Every way in which a cluster gets an ancestor, under the checker S7 (checkers/restorable.ts).

import { describe, expect, test } from "bun:test";
import { elementAt } from "../../../src/base/arrays.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import type { Slot } from "../../../src/base/ids.ts";
import { run } from "../../../src/base/steps.ts";
import { findMissingUploads } from "../../../src/server/disaster_recovery/missing_uploads.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { RestorableRecords } from "../checkers/restorable.ts";
import type { Drive } from "../node/node.ts";
import { SimRandom } from "../random.ts";
import { produceBatch } from "./data_requests.ts";
import { readImage, recoverDrive } from "./recovery_fixture.ts";
import { Tiered } from "./tiered_fixture.ts";

const manifests = { entriesMax: 3, fanout: 3 };
const forever = { "retention.ms": "-1" };
const topics = {
  t: forever,
  offloaded: { ...forever, "local.retention.bytes": "400" },
  table: { "cleanup.policy": "compact", "segment.ms": "1", "min.cleanable.dirty.ratio": "0" },
};

/** Clusters on one bucket. Each one retires all earlier ones from its start. */
class Lineage {
  current = new Tiered({ manifests });
  readonly objects = this.current.cluster.bucket.objects;
  readonly restorable = new RestorableRecords(this.objects, this.image.settings);
  readonly retired: string[] = [];
  latencyMs = 0;
  #writeCount = 0;

  constructor() {
    this.#watch();
    for (const [name, configs] of Object.entries(topics)) this.current.create(configs, name);
  }

  get image() {
    return this.current.cluster.node(1).image;
  }

  get id(): string {
    return this.image.clusterId;
  }

  /** What this node reports about tiered storage. */
  get health(): string[] {
    const reasons = [...this.current.cluster.node(1).node.broker.health.reasons()];
    return reasons.map(({ code, remedy }) => `${code}: ${remedy}`);
  }

  keys(prefix: string): string[] {
    return this.current.cluster.bucket.keys(prefix);
  }

  /** Unlike `Tiered.wait`, it lets time pass in the bucket too. */
  wait(ms = 2000): this {
    for (let at = 0; at < ms; at += 10) this.current.cluster.node(1).tick(10);
    return this;
  }

  /** The keys of a table repeat within a cluster, but not across clusters. */
  write(count: number, names = Object.keys(topics)): this {
    for (let i = 0; i < count; i += 1, this.wait(250))
      for (const name of names) {
        if (this.image.topicByName(name) === undefined) continue;
        this.#writeCount += 1;
        const key = `${name}-${this.retired.length}-${this.#writeCount % (name === "table" ? 4 : 1e9)}`;
        const value = Buffer.from(`${this.#writeCount}`.padEnd(100));
        const batch = buildBatch([{ key: Buffer.from(key), value, timestamp: 0 }]);
        const response = produceBatch(this.current.cluster.node(1), batch, { name });
        expect(response?.errorCode).toBe(ErrorCode.NONE);
      }
    return this;
  }

  pauseUploads(isPaused: boolean): this {
    expect(this.current.configure({ "remote.log.copy.disable": `${isPaused}` })).toBeNull();
    return this;
  }

  deleteTopic(name: string): this {
    for (const [value, { topic }] of this.restorable.records)
      if (topic === name) this.restorable.deleted.add(value);
    const { cluster } = this.current;
    const topic = this.image.topicByName(name);
    cluster.commit({ kind: "delete-topics", topics: topic === undefined ? [] : [topic.id] });
    return this;
  }

  backUp(): Drive {
    return this.current.cluster.node(1).machine.copyDrive();
  }

  /** Without `hasBucket`, the command runs without `[storage.remote]`. */
  async recover(survivor = this.backUp(), { hasBucket = true } = {}): Promise<this> {
    const { settings } = this.image;
    const { remote: _, ...withoutBucket } = settings;
    const image = readImage(survivor, hasBucket ? settings : withoutBucket);
    // The old cluster must not run while the bucket responds.
    const reader = this.current.successor().cluster;
    let missing: Map<Slot, number> | null = null;
    if (hasBucket)
      run(
        findMissingUploads(
          reader.bucket.connect((call) => call()),
          image,
        ),
        (result) => {
          missing = result;
        },
      );
    reader.deliver();
    const clusterId = `recovered${this.retired.length}`.padEnd(22, "A");
    return this.#succeed(await recoverDrive(survivor, image, missing, clusterId));
  }

  restore(from = this.id, snapshot?: number): this {
    this.#succeed();
    this.current.cluster.bucket.latencyMs = () => 0;
    const options = { from, ...(snapshot !== undefined && { snapshot }) };
    expect(this.current.restore(options)).toBe("completed");
    return this.#watch();
  }

  /** What the operator does to accept the loss of a retired cluster's records. */
  giveUp(cluster: string): this {
    for (const key of this.keys(`snapshots/${cluster}/`)) this.objects.delete(key);
    this.restorable.accept();
    return this;
  }

  #succeed(drive?: Drive): this {
    this.retired.push(this.id);
    const settings = { manifests, retiredClusters: [...this.retired] };
    this.current = new Tiered(settings, 1, drive === undefined ? {} : { drive });
    this.current.cluster.bucket.objects = this.objects;
    return this.#watch();
  }

  #watch(): this {
    const { bucket } = this.current.cluster;
    bucket.onChange = () => this.restorable.check();
    bucket.latencyMs = () => this.latencyMs;
    return this;
  }
}

function uploaded(): Lineage {
  return new Lineage().write(6).wait();
}

/** Expects that only the current cluster has snapshots. */
function expectRetired(lineage: Lineage): void {
  expect(lineage.health).toEqual([]);
  expect(lineage.keys("snapshots/")).toEqual(lineage.keys(`snapshots/${lineage.id}/`));
}

describe("ancestors: a retirement completes", () => {
  test("after a recovery with paused uploads, a slow bucket and a second recovery", async () => {
    const lineage = uploaded().pauseUploads(true).wait(1000);
    lineage.latencyMs = 20;
    await (await lineage.recover()).wait(3000).recover();
    expectRetired(lineage.wait(8000));
    expect(lineage.restorable.records.size).toBe(6 + 6 + 4);
  });

  test("after a recovery, which uploads no unchanged record again", async () => {
    const lineage = await uploaded().recover();
    const { id } = lineage.image.topicByName("t") ?? {};
    expectRetired(lineage.wait());
    expect(lineage.keys(`chunks/${lineage.id}/${id}/`)).toEqual([]);
  });

  test("after a restore, when compaction has replaced the inherited chunks", () => {
    const lineage = uploaded();
    const old = lineage.id;
    lineage.objects.set(`holds/${old}/rehearsal`, new Uint8Array(1));
    lineage.restore().write(8).deleteTopic("t").wait();
    lineage.objects.delete(`holds/${old}/rehearsal`);
    expectRetired(lineage.wait());
    expect(lineage.deleteTopic("table").deleteTopic("offloaded").wait().keys("chunks/")).toEqual(
      [],
    );
  });
});

describe("ancestors: a retirement keeps the records that the new cluster lacks", () => {
  /** The new cluster writes more than the old one had, so it reuses all of its offsets. */
  function expectKept(lineage: Lineage, old: string): void {
    expect(lineage.write(10).wait().health.join()).toContain(`delete snapshots/${old}/`);
    expectRetired(lineage.giveUp(old).wait());
    for (const name of [...Object.keys(topics), "later"]) lineage.deleteTopic(name);
    expect(lineage.wait().keys(`chunks/${elementAt(lineage.retired, 0)}/`)).toEqual([]);
  }

  test.each(["t", "table"])("after a recovery from an older backup of %s", async (name) => {
    const lineage = uploaded();
    const old = lineage.id;
    const backup = lineage.backUp();
    expectKept(await lineage.write(3, [name]).wait().recover(backup), old);
  });

  test("after a recovery from a backup that lacks a topic", async () => {
    const lineage = uploaded();
    const old = lineage.id;
    const backup = lineage.backUp();
    lineage.current.create(forever, "later");
    expectKept(await lineage.write(1, ["later"]).wait().recover(backup), old);
  });

  test("after a recovery without the bucket, from a survivor that has gaps", async () => {
    const lineage = uploaded();
    const old = lineage.id;
    const survivor = lineage.backUp();
    elementAt([...survivor.log.streams.values()], 0).batches.splice(2, 1);
    expectKept(await lineage.recover(survivor, { hasBucket: false }), old);
  });

  test("after a restore from an earlier snapshot", () => {
    const lineage = uploaded();
    const old = lineage.id;
    const earlier = elementAt(lineage.keys("snapshots/"), 0);
    // The hold stops the expiry of snapshots.
    lineage.objects.set(`holds/${old}/rehearsal`, new Uint8Array(1));
    lineage.write(3).wait().objects.delete(`holds/${old}/rehearsal`);
    expectKept(lineage.restore(old, Number.parseInt(elementAt(earlier.split("/"), 2), 10)), old);
  });

  test("after a restore that abandons a recovered cluster", async () => {
    const lineage = uploaded();
    const first = lineage.id;
    lineage.objects.set(`holds/${first}/rehearsal`, new Uint8Array(1));
    const abandoned = (await lineage.recover()).write(2).wait().id;
    lineage.objects.delete(`holds/${first}/rehearsal`);
    expectKept(lineage.restore(first), abandoned);
  });
});

test.each([true, false])(
  "ancestors: a recovery uploads again what the bucket has lost since the backup (checked: %p)",
  async (hasBucket) => {
    const lineage = uploaded();
    const backup = lineage.backUp();
    await lineage.deleteTopic("t").wait().recover(backup, { hasBucket });
    const restorable = [...lineage.wait(4000).restorable.records.values()];
    expect(restorable.filter(({ topic }) => topic === "t")).toHaveLength(6);
  },
);

test.each([1, 2, 3, 4])("ancestors: random recoveries and restores (seed %d)", async (seed) => {
  const random = new SimRandom(seed);
  const lineage = uploaded();
  for (let generation = 0; generation < 4; generation += 1) {
    const backup = lineage.backUp();
    lineage.pauseUploads(random.chance(300)).write(random.below(4)).wait(random.below(1500));
    lineage.latencyMs = random.below(40);
    const canRestore = lineage.keys(`snapshots/${lineage.id}/`).length > 0;
    if (canRestore && random.chance(300)) lineage.restore();
    else await lineage.recover(random.chance(300) ? backup : lineage.backUp());
    lineage.wait(random.below(3000));
  }
  expect(lineage.wait(5000).restorable.records.size).toBeGreaterThanOrEqual(6 + 6 + 4);
});
