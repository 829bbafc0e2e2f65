// The erasure simulator: one keyed partition on complete nodes, through a random sequence of writes,
// transactions, erasures, trims and failures. model.ts has the invariants.
//
// An erasure takes tens of virtual seconds, so this runs on the scripted cluster, where an idle second is cheap.
// The cleaner is throttled, so that failures meet its passes. In the end, every erasure must be complete.
// A run with a bucket then restores into a new cluster, and goes on there.

import { ErrorCode } from "../../../src/base/error_code.ts";
import { Attribute } from "../../../src/contracts/log/batch_summary.ts";
import { copysetStrategies } from "../../../src/contracts/log/copyset.ts";
import { erasureStates, isMarkerVisible } from "../../../src/contracts/operations/erasures.ts";
import { erasedHeader } from "../../../src/contracts/operations/keys.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { begin, TestProducer } from "../broker/transaction_requests.ts";
import { SimRandom } from "../random.ts";
import type { Overrides, Trace } from "../simulators.ts";
import { fail } from "../violation.ts";
import { bucketSettings, type Entry, erasable, Ledger } from "./ledger.ts";
import { Model, type Transaction } from "./model.ts";

const keys = ["a", "b", "c", "d", "e"];
const writer = "User:writer";
const authorization = {
  mode: "on",
  superUsers: ["User:ANONYMOUS"],
  allowsUnprotected: false,
} as const;
/** Three intervals, and the time for a slow pass and the bucket's cleanup. */
const completionMs = 90_000;

function drawParameters(random: SimRandom, overrides: Overrides) {
  const drawn = {
    strategy: random.pick<string>(copysetStrategies),
    bucket: random.below(2),
    transactions: random.below(2),
    retention: Number(random.chance(300)),
    /** The topic becomes erasable after this many actions. With a bucket, its records are only there until then. */
    erasableAfter: random.pick([0, 0, 12]),
    actions: 40,
    snapshotRetentionMs: bucketSettings.snapshotRetentionMs,
  };
  for (const name of Object.keys(overrides))
    if (!(name in drawn))
      throw new Error(`unknown parameter ${name}; use ${Object.keys(drawn).join(", ")}`);
  return { ...drawn, ...overrides };
}

type Parameters = ReturnType<typeof drawParameters>;

class Run {
  readonly counters = {
    erasures: 0,
    erasedChecks: 0,
    failovers: 0,
    interruptedPasses: 0,
    restores: 0,
  };
  readonly #random: SimRandom;
  readonly #parameters: Parameters;
  readonly #trace: Trace;
  readonly #model = new Model();
  #ledger: Ledger;
  #valueCount = 0;
  /** All writes outside transactions are idempotent, so a retry has a known result. */
  #producer = { producerId: 1_000_000, producerEpoch: 0, baseSequence: 0 };
  /** The last write, if it was an erasure. Its caller may not have got the response. */
  #lastErasure: { readonly batch: Uint8Array; readonly offset: number } | null = null;
  #transactional: TestProducer | null = null;
  #open: (Transaction & { sequence: number; readonly since: number }) | null = null;
  #stopped: number | null = null;
  /** The offset of the last marker of each key that was reported as erased. */
  readonly #erased = new Map<string, number>();

  constructor(random: SimRandom, parameters: Parameters, trace: Trace) {
    this.#random = random;
    this.#parameters = parameters;
    this.#trace = trace;
    const strategy =
      copysetStrategies.find((each) => each === parameters.strategy) ?? fail("unknown strategy");
    this.#ledger = new Ledger(strategy === "per_partition" ? 3 : 4, {
      strategy,
      blockShift: 3,
      authorization,
      ...(parameters.bucket === 1 && {
        remote: { ...bucketSettings, snapshotRetentionMs: parameters.snapshotRetentionMs },
      }),
      kafka: {
        "log.cleaner.io.buffer.size": "400",
        "log.cleaner.io.max.bytes.per.second": random.pick(["3000", "1000000"]),
      },
    });
    this.#ledger.create({
      ...(parameters.bucket === 1 && {
        "remote.storage.enable": "true",
        "local.retention.ms": "0",
      }),
      ...(parameters.retention === 1 && { "retention.ms": "20000" }),
      "segment.ms": random.pick(["2000", "604800000"]),
    });
    const { cluster } = this.#ledger;
    const resource = { resourceType: "Topic", resourceName: "t", patternType: "Literal" } as const;
    const rule = { principal: writer, host: "*", operation: "Write", permission: "Allow" } as const;
    cluster.commit({ kind: "create-acls", acls: [{ ...resource, ...rule }] });
    if (parameters.transactions === 0) return;
    begin(cluster.node(1), "FindCoordinator", 3, { keyType: 1 })();
    this.#transactional = new TestProducer(this.#ledger.wait(250).cluster, 2);
  }

  get wall(): number {
    return this.#ledger.cluster.wall;
  }

  get #isErasable(): boolean {
    return this.#ledger.cluster.image.topicByName("t")?.configs.isErasable === true;
  }

  #log(text: string): void {
    const { image } = this.#ledger.cluster;
    const { end, dirtyStart, erasure } = image.prefixOf(this.#ledger.slot);
    const remoteEnd = image.remoteEndOf(this.#ledger.slot);
    this.#trace?.(
      `${this.wall % 1e6} ${text} ${JSON.stringify({ end, dirtyStart, remoteEnd, erasure })}`,
    );
  }

  run(actionCount: number, erasableAfter: number): void {
    for (let i = 0; i < actionCount; i += 1) {
      if (i >= erasableAfter && !this.#isErasable) {
        const error = this.#ledger.configure({ ...erasable, "local.retention.ms": null });
        if (error !== null) fail(`the topic cannot become erasable: ${error}`);
      }
      this.#act();
      this.#ledger.wait(this.#random.pick([0, 250, 500, 2500]));
      if (this.#open !== null && this.wall > this.#open.since + 12_000) this.#endTransaction();
      if (i % 3 === 2) this.#check();
    }
    this.#converge();
  }

  #act(): void {
    const { cluster } = this.#ledger;
    const draw = this.#random.below(100);
    const isCleaning = this.#ledger.partitions.cleaner.isCleaning(this.#ledger.slot);
    if (isCleaning && this.#random.chance(400)) this.#failOrRecover();
    else if (draw < 38) this.#write();
    else if (draw < 53) this.#erase();
    else if (draw < 58) this.#misbehave();
    else if (draw < 74) this.#transact();
    else if (draw < 88) this.#failOrRecover();
    else if (draw < 91) this.#trim();
    else if (draw < 95) this.#ledger.stallMerges(1, this.#random.chance(600));
    // Records that are only in the bucket must stay readable.
    else if (cluster.image.localStartOf(this.#ledger.slot) === this.#ledger.logStart)
      cluster.bucket.isDown = this.#isErasable && !cluster.bucket.isDown;
  }

  #drawEntries(): Entry[] {
    return Array.from({ length: 1 + this.#random.below(5) }, () => ({
      key: this.#random.chance(80) ? null : this.#random.pick(keys),
      value: this.#random.chance(120) ? null : `<secret ${this.#valueCount++}>`.padEnd(60, "."),
    }));
  }

  #append(batch: Uint8Array, entries: readonly Entry[], kind: "marker" | null): number {
    const offset = this.#ledger.append(batch);
    this.#producer.baseSequence += entries.length;
    this.#model.add(offset, entries, kind);
    this.#lastErasure = kind === null ? null : { batch, offset };
    this.#log(`${kind ?? "write"} ${entries.map(({ key }) => key).join()} at ${offset}`);
    return offset;
  }

  #write(): void {
    const entries = this.#drawEntries();
    this.#append(this.#ledger.batchOf(entries, this.#producer), entries, null);
  }

  #erase(): void {
    if (!this.#isErasable) return this.#write();
    const erased = this.#random.sample(keys, this.#random.pick([1, 1, 2]));
    const entries = erased.map((key) => ({ key, value: null }));
    this.#append(this.#ledger.markersOf(erased, this.#producer), entries, "marker");
    this.counters.erasures += 1;
    this.#checkKey(this.#random.pick(erased));
  }

  /** What must erase nothing: a marker without the right, a copy of its header, and an old version. */
  #misbehave(): void {
    const ledger = this.#ledger;
    const key = this.#random.pick(keys);
    if (ledger.produce(ledger.markersOf([key]), {}, writer).errorCode === ErrorCode.NONE)
      fail("F6: a writer without Delete has stored a marker");
    const headers = [{ key: erasedHeader, value: new Uint8Array(0) }];
    const copy = { key: Buffer.from(key), value: null, headers, timestamp: this.wall };
    this.#append(buildBatch([copy], this.#producer), [{ key, value: null }], null);
  }

  #transact(): void {
    const producer = this.#transactional;
    if (producer === null) return this.#write();
    if (this.#open !== null && this.#random.chance(500)) return this.#endTransaction();
    const open = (this.#open ??= { outcome: "open", sequence: 0, since: this.wall });
    const { transactionalId, ...identity } = producer.identity;
    const entries = this.#drawEntries();
    const options = {
      ...identity,
      baseSequence: open.sequence,
      attributes: Attribute.transactional,
    };
    const offset = this.#ledger.append(this.#ledger.batchOf(entries, options), { transactionalId });
    open.sequence += entries.length;
    this.#model.add(offset, entries, open);
    this.#log(`transactional write ${entries.map(({ key }) => key).join()} at ${offset}`);
  }

  #endTransaction(): void {
    const open = this.#open;
    if (open === null) return;
    const outcome = this.#random.pick(["commit", "abort"] as const);
    this.#ledger.until("a transaction's end", () =>
      this.#transactional?.end(outcome) === ErrorCode.NONE ? true : null,
    );
    open.outcome = outcome;
    this.#open = null;
    this.#log(outcome);
  }

  #trim(): void {
    const ledger = this.#ledger;
    if (this.#parameters.retention === 0 || this.#open !== null) return this.#write();
    const end = ledger.partitions.highWatermarkOf(ledger.slot);
    const offset =
      ledger.logStart + this.#random.below(Math.max(1, end - ledger.logStart) >> 1 || 1);
    const topics = [{ name: "t", partitions: [{ partitionIndex: 0, offset }] }];
    begin(ledger.leader, "DeleteRecords", 2, { topics, timeoutMs: 5000 } as never)();
    this.#log(`trim to ${offset}`);
  }

  /** One node is faulty at a time, and the next one fails only once the cluster has repaired itself. */
  #failOrRecover(): void {
    const ledger = this.#ledger;
    const { cluster, leader } = ledger;
    if (this.#stopped !== null) return this.#restart(this.#random.chance(250));
    const isRepaired =
      cluster.image.gaps.slots().next().done === true &&
      [...cluster.image.nodes()].every(({ isLimbo, isUnproven }) => !isLimbo && !isUnproven) &&
      cluster.nodes
        .values()
        .every(({ node }) => node.broker.partitions.chunks.missing().length === 0);
    if (!isRepaired) return;
    const id = this.#random.chance(650) ? leader.machine.id : 1 + this.#random.below(3);
    if (id === leader.machine.id) {
      this.counters.failovers += 1;
      this.counters.interruptedPasses += Number(ledger.partitions.cleaner.isCleaning(ledger.slot));
    }
    this.#log(`stop node ${id}`);
    this.#stopped = id;
    cluster.kill(id);
    cluster.fence(id);
    ledger.wait(250);
    // Retention also deletes what the leader knows of a producer.
    if (this.#lastErasure === null || this.#lastErasure.offset < ledger.logStart) return;
    const offset = ledger.append(this.#lastErasure.batch);
    if (offset !== this.#lastErasure.offset)
      fail(`F6: a retry stored a marker at offset ${offset}`);
  }

  #restart(losesDisk: boolean): void {
    if (this.#stopped === null) return;
    this.#log(`restart node ${this.#stopped}${losesDisk ? " without its disk" : ""}`);
    this.#ledger.cluster.restart(this.#stopped, { losesDisk });
    this.#stopped = null;
    this.#ledger.wait(250);
  }

  #checkKey(key: string): void {
    const ledger = this.#ledger;
    const maxBytes = this.#random.pick([1, 1 << 20]);
    const read = ledger.read({ key: Buffer.from(key), maxBytes });
    this.#model.checkKeyRead(key, read);
    const marker = this.#model.lastMarkerOf(key, read.end);
    if (marker < 0 || !this.#random.chance(400)) return;
    const position = marker - this.#random.below(Math.min(marker, 10) + 1);
    if (ledger.writeIf(key, position).errorCode === ErrorCode.NONE)
      fail(`F3: a write with version ${position} of ${key} followed its marker at ${marker}`);
  }

  /** Returns what an erasure still waits for, or null. */
  #check(): string | null {
    const ledger = this.#ledger;
    const statuses = this.#isErasable ? ledger.erasuresOf(keys) : [];
    const replay = ledger.read();
    this.#model.checkReplay(replay);
    this.#checkKey(this.#random.pick(keys));
    let wait: string | null = null;
    for (const [i, status] of statuses.entries()) {
      const key = keys[i] ?? "";
      const marker = this.#model.lastMarkerOf(key);
      const state = erasureStates[status.state];
      if (marker < ledger.logStart) continue;
      if (status.markerOffset !== marker)
        fail(`F2: the status of ${key} has offset ${status.markerOffset}, not ${marker}`);
      if (isMarkerVisible(status, marker) && marker >= replay.end)
        fail(`F3: ${key} is ${state}, although a read ends before its marker`);
      if (state !== "erased") wait ??= `${key} is ${state}, and waits for ${status.waitsFor}`;
      if (state !== "erased" && this.#erased.get(key) === marker) fail(`${key} is ${state} again`);
      if (state === "removed" || state === "erased") this.#checkRemoved(key, marker);
      if (state === "erased" && this.#erased.get(key) !== marker) this.#checkErased(key, marker);
    }
    return wait;
  }

  #checkRemoved(key: string, marker: number): void {
    const ledger = this.#ledger;
    const node = ledger.cluster.node(1 + this.#random.below(ledger.cluster.nodes.size));
    if (node.machine.id === this.#stopped) return;
    for (let from = ledger.logStart; from < marker;) {
      const page = ledger.fetch(from, { rackId: "elsewhere", isolationLevel: 0 }, node);
      if (page === null || page.next === from) return;
      const left = page.records.find((each) => each.key === key && each.offset < marker);
      if (left !== undefined) fail(`F5: ${key} is removed, but a replay has offset ${left.offset}`);
      from = page.next;
    }
  }

  #checkErased(key: string, marker: number): void {
    const file = this.#ledger.findInFiles(this.#model.valuesBefore(key, marker));
    if (file !== null) fail(`F5: ${key} is erased at offset ${marker}, but ${file} has its value`);
    this.#erased.set(key, marker);
    this.counters.erasedChecks += 1;
  }

  #converge(): void {
    const ledger = this.#ledger;
    this.#restart(false);
    this.#endTransaction();
    ledger.stallMerges(1, false);
    ledger.cluster.bucket.isDown = false;
    const deadline = this.wall + completionMs + 2 * this.#parameters.snapshotRetentionMs;
    for (let wait = this.#check(); wait !== null; wait = this.#check()) {
      this.#log(wait);
      if (this.wall > deadline) fail(`an erasure does not complete: ${wait}`);
      ledger.cluster.tick(6000, 1000);
    }
  }

  /** Continues in a new cluster, from a bucket whose newest snapshot may be in the middle of an erasure. */
  restore(): void {
    for (let i = this.#random.below(6); i > 0; i -= 1) {
      this.#write();
      this.#erase();
      this.#ledger.wait(this.#random.pick([250, 4000]));
    }
    const { image, bucket } = this.#ledger.cluster;
    const remote = { ...bucketSettings, retiredClusters: [image.clusterId] };
    const ledger = new Ledger(1, { clusterId: "2".padEnd(22, "A"), remote, authorization });
    ledger.cluster.bucket.objects = bucket.objects;
    // Time must not run backward for the bucket.
    ledger.cluster.tick(this.wall - ledger.cluster.wall, 60_000);
    const job = ledger.cluster.node(1).startRestore({ replicationFactor: 1 });
    ledger.until("the restore", () => ("done" in job.status ? null : true));
    if (job.status.state === "failed") fail(`the restore failed: ${job.status.error}`);
    this.#ledger = ledger.wait(250);
    this.#model.truncate(ledger.cluster.image.remoteEndOf(ledger.slot));
    this.#producer = { producerId: 2_000_000, producerEpoch: 0, baseSequence: 0 };
    this.#erased.clear();
    this.counters.restores += 1;
    this.#log("restored");
    this.#check();
    this.#erase();
    this.#converge();
  }
}

/** Runs one seed and returns its counters. Throws on a violation. */
export function simulate(seed: number, overrides: Overrides = {}, trace: Trace = null) {
  const random = new SimRandom(seed);
  const parameters = drawParameters(random, overrides);
  trace?.(JSON.stringify(parameters));
  const run = new Run(random, parameters, trace);
  const startedAt = run.wall;
  run.run(parameters.actions, parameters.erasableAfter);
  if (parameters.bucket === 1) run.restore();
  const virtualMs = run.wall - startedAt;
  const traceHash = Bun.hash.xxHash32(JSON.stringify([virtualMs, run.counters]));
  return { traceHash, strategy: parameters.strategy, virtualMs, ...run.counters };
}
