// What a producer state load requests, keeps and applies per step, against scripted replicas.

import { describe, expect, spyOn, test } from "bun:test";
import { elementAt, noBytes, viewOf } from "../../../src/base/arrays.ts";
import { keyedProducerIdMin, offset, type Slot } from "../../../src/base/ids.ts";
import { producersPerPartitionMax } from "../../../src/limits/limits.ts";
import { waitFor } from "../../../src/base/steps.ts";
import { batchHeaderBytes } from "../../../src/wire/batch.ts";
import { epochsOf, placementOf } from "../../../src/core/replication/fixture.ts";
import { headersPerStepMax } from "../../../src/core/partition/producers/header_replay.ts";
import { ProducerLoader } from "../../../src/core/partition/producers/producer_loader.ts";
import { ProducerTable } from "../../../src/core/partition/producers/producers.ts";

const wall = 1.8e12;

/** Headers of batches with one record, whose sequence is their offset. */
function pageOf(bases: readonly number[], producerOf: (base: number) => number): Uint8Array {
  const page = new Uint8Array(batchHeaderBytes * bases.length);
  for (const [index, base] of bases.entries()) {
    const view = viewOf(page.subarray(index * batchHeaderBytes));
    view.setBigInt64(0, BigInt(base));
    view.setInt32(12, 1);
    view.setBigInt64(43, BigInt(producerOf(base)));
    view.setInt32(53, base);
  }
  return page;
}

interface Request {
  readonly to: number;
  readonly slot: number;
  readonly request: number;
  readonly from?: number;
}

interface Plan {
  readonly resendMs: number;
  send(): void;
  onResponse(from: number, message: object): void;
}

/** Loads from replicas that respond when the test lets them. Offsets alternate between copysets. */
class Loads {
  readonly tables = new Map<number, ProducerTable | null>();
  readonly offline = new Set<number>();
  /** The headers that the replicas have sent. */
  sentCount = 0;
  pageSize = 10;
  isTransactional = false;
  isConclusive = true;
  isProven = true;
  now = 0;
  isNeeded = true;
  /** The offset of the snapshot that every replica has, or 0. */
  snapshotAt = 0;
  /** An offset that no replica has. */
  gap = -1;
  /** A node that cannot read the batch at offset 15. */
  corruptNode = -1;
  /** The end of the compacted prefix, and the state there. */
  prefix: { end: number; state: Uint8Array } = { end: 0, state: noBytes };
  logStart = 0;
  readonly events: string[] = [];
  producerOf = (base: number): number => base % 7;
  finishPrefixRead = (_status?: string): void => {};
  readonly #loader: ProducerLoader;
  readonly #copysets: number[][];
  readonly #plans = new Map<number, Plan>();
  readonly #requests = new Map<string, Request>();
  #limit = 0;

  constructor(copysets: number[][], writeQuorum: number) {
    this.#copysets = copysets;
    const epochs = epochsOf({ ends: [1e9], placement: placementOf(copysets, writeQuorum) });
    const image = {
      epochsOf: () => epochs,
      epochEnd: () => ({ end: Infinity }),
      targetStartOf: () => 1e9,
      tailStartOf: () => this.logStart,
      logStartOf: () => this.logStart,
      isTransactional: () => this.isTransactional,
      nodeOf: (node: number) => ({ state: this.offline.has(node) ? "fenced" : "active" }),
      slotTopic: () => undefined,
      slotPartition: () => 0,
    };
    const budgets = { state: { capacity: 1e6 } };
    const effects = { log: (_: string, event: string) => this.events.push(event) };
    let count = 0;
    const peers = {
      send: (to: number, message: Omit<Request, "to">) =>
        this.#requests.set(`${message.slot}/${to}`, { to, ...message }),
      requests: {
        isOverdue: () => true,
        open: (plan: Plan) => {
          const id = count++;
          this.#plans.set(id, plan);
          return {
            id,
            send: () => plan.send(),
            watch: () => {},
            end: () => this.#plans.delete(id),
          };
        },
      },
    };
    const env = { wall, image, budgets, effects, settings: { nodeId: 0 } };
    Object.defineProperty(env, "now", { get: () => this.now });
    const source = { canServeFromMemory: () => false };
    const prefix = {
      overlaps: (_: Slot, from: number) => from < this.prefix.end,
      readProducers: () =>
        waitFor((done) => {
          const { end, state } = this.prefix;
          this.finishPrefixRead = (status = "ok") =>
            done({ status, bytes: state, searchedTo: end });
        }),
    };
    this.#loader = new ProducerLoader(
      env as never,
      peers as never,
      source as never,
      prefix as never,
    );
  }

  start(slot: number, limit: number): void {
    this.#limit = limit;
    this.#loader.cancel(slot as Slot);
    this.#loader.load(slot as Slot, offset(limit), {
      isNeeded: () => this.isNeeded,
      done: (table) => this.tables.set(slot, table),
    });
    this.#loader.flush();
  }

  /** Responds to the outstanding requests, except those for headers that `isDelayed` selects. */
  respond(isDelayed: (node: number, slot: number) => boolean = () => false): void {
    for (const [key, request] of [...this.#requests]) {
      const { to, slot, from } = request;
      if (from !== undefined && (isDelayed(to, slot) || this.offline.has(to))) continue;
      if (this.#requests.get(key) === request) this.#requests.delete(key);
      this.respondTo(request);
    }
  }

  respondTo({ to, request, from }: Request): void {
    const at = this.snapshotAt;
    const snapshot = { kind: "snapshot-response", at, state: this.stateAt(at), isConclusive: true };
    this.#plans.get(request)?.onResponse(to, from === undefined ? snapshot : this.#read(to, from));
  }

  /** The outstanding request of the first load. */
  requestTo(node: number): Request {
    return this.#requests.get(`0/${node}`) as Request;
  }

  get openCount(): number {
    return this.#plans.size;
  }

  get hasBacklog(): boolean {
    return this.#loader.hasBacklog;
  }

  #read(node: number, from: number): object {
    const bases: number[] = [];
    let next = from;
    for (; next < this.#limit && bases.length < this.pageSize; next += 1) {
      const copyset = elementAt(this.#copysets, next % this.#copysets.length);
      if (copyset.includes(node) && next !== this.gap) bases.push(next);
    }
    const readable = bases.filter((base) => node !== this.corruptNode || base !== 15);
    this.sentCount += readable.length;
    const headers = pageOf(readable, this.producerOf);
    const isConclusive = this.isConclusive && readable.length === bases.length;
    return { kind: "headers-response", headers, next, isConclusive, isProven: this.isProven };
  }

  /** Also resends every request. */
  tick(): void {
    this.now += 100;
    this.#loader.tick();
    for (const plan of [...this.#plans.values()]) if (plan.resendMs < Infinity) plan.send();
  }

  run(isDelayed?: (node: number, slot: number) => boolean): void {
    for (let round = 0; round < 1000; round += 1) {
      this.respond(isDelayed);
      if (round % 5 === 4) this.tick();
    }
  }

  stateAt(end: number): Uint8Array {
    const table = new ProducerTable();
    for (let base = 0; base < end; base += 1)
      if (base !== this.gap) table.recordBatch(this.producerOf(base), 0, base, 1, base, 0, wall);
    return table.snapshot();
  }

  expectLoaded(slot: number): void {
    const expected = this.stateAt(this.#limit);
    const state = this.tables.get(slot)?.snapshot();
    // After a gap, a flag in the header announces a trailer with the skipped offsets.
    expected[2] = Number(this.gap >= 0);
    expect(state?.subarray(0, this.gap >= 0 ? -16 : undefined)).toEqual(expected);
  }
}

describe("producer loader", () => {
  test.each([
    [-1, 20],
    [0, 19 + 5],
  ])(
    "other replicas send only what follows a local gap (corrupt node: %d)",
    (corruptNode, count) => {
      const loads = Object.assign(new Loads([[0, 1]], 2), { corruptNode });
      loads.start(0, 20);
      // Without a tick, which would delay a failover.
      for (let round = 0; round < 5; round += 1) loads.respond();
      loads.expectLoaded(0);
      expect(loads.sentCount).toBe(count);
    },
  );

  test("a load keeps one page per replica while it waits for a delayed one", () => {
    const loads = new Loads([[0], [1]], 1);
    for (const slot of [0, 1, 2]) loads.start(slot, 2000);
    for (let round = 0; round < 10; round += 1) loads.respond((node) => node === 1);
    expect(loads.sentCount).toBeLessThanOrEqual(3 * loads.pageSize);
    loads.run((node, slot) => node === 1 && slot !== 2);
    expect([...loads.tables.keys()]).toEqual([2]);
    loads.run();
    for (const slot of [0, 1, 2]) loads.expectLoaded(slot);
  });

  test.each([false, true])(
    "a proven read quorum passes a gap once a delayed replica is offline (transactional: %p)",
    (isTransactional) => {
      const loads = Object.assign(new Loads([[0, 1, 2]], 2), { gap: 15, isTransactional });
      loads.start(0, 2000);
      loads.run((node) => node === 2);
      expect(loads.tables.size).toBe(0);
      loads.offline.add(2);
      loads.run((node) => node === 2);
      loads.expectLoaded(0);
    },
  );

  test.each([false, true])(
    "unproven replicas do not pass a gap that an offline one may fill (transactional: %p)",
    (isTransactional) => {
      const faults = { gap: 15, isProven: false, isTransactional };
      const loads = Object.assign(new Loads([[0, 1, 2]], 2), faults);
      loads.offline.add(2);
      loads.start(0, 2000);
      loads.run();
      expect([loads.tables.get(0), loads.events]).toEqual([null, ["producers-not-loaded"]]);
    },
  );

  test("a load that no client needs does not replay a long log after an old snapshot", () => {
    const loads = Object.assign(new Loads([[0]], 1), { isNeeded: false, snapshotAt: 5 });
    loads.start(0, 1e9);
    loads.run();
    expect([loads.tables.get(0), loads.sentCount]).toEqual([null, 0]);
    loads.start(0, 2000);
    loads.run();
    loads.expectLoaded(0);
  });

  test("a load fails without reading on if only an offline replica can fill a gap", () => {
    const loads = new Loads([[0], [1]], 1);
    loads.offline.add(1);
    loads.start(0, 2000);
    loads.run();
    expect(loads.tables.get(0)).toBeNull();
    expect(loads.sentCount).toBeLessThanOrEqual(loads.pageSize);
  });

  test.each([false, true])(
    "a load ends if a batch is lost (transactional: %p)",
    (isTransactional) => {
      const faults = { gap: 15, isConclusive: false, isTransactional };
      const loads = Object.assign(new Loads([[0], [1]], 1), faults);
      loads.start(0, 2000);
      loads.run();
      if (isTransactional) expect(loads.tables.get(0)).toBeNull();
      else loads.expectLoaded(0);
    },
  );

  test.each([
    [false, 2000],
    [true, 2000],
    [true, 20],
  ])(
    "a load ends if uncertain replicas respond in turns (transactional: %p, %d batches)",
    (isTransactional, limit) => {
      const faults = { gap: 15, isConclusive: false, pageSize: 200, isTransactional };
      const loads = Object.assign(new Loads([[0], [1]], 1), faults);
      loads.start(0, limit);
      for (let round = 0; round < 100; round += 1) {
        loads.respond((node) => node === round % 2);
        loads.tick();
      }
      if (isTransactional) expect(loads.tables.get(0)).toBeNull();
      else loads.expectLoaded(0);
    },
  );

  test("a late duplicate of a page is not taken for the next page", () => {
    const loads = new Loads([[0]], 1);
    loads.start(0, 40);
    loads.respond();
    const first = loads.requestTo(0);
    loads.respond();
    loads.respondTo(first);
    loads.run();
    loads.expectLoaded(0);
    expect(loads.openCount).toBe(0);
  });

  test("a page that was requested before a compaction does not skip the headers before it", () => {
    const loads = new Loads([[0], [1]], 1);
    loads.producerOf = (base) => base;
    loads.start(0, 40);
    for (let round = 0; round < 3; round += 1) loads.respond((node) => node === 1);
    const late = loads.requestTo(1);
    loads.prefix = { end: 5, state: loads.stateAt(5) };
    loads.tick();
    loads.finishPrefixRead();
    loads.respondTo(late);
    loads.run();
    loads.expectLoaded(0);
    expect(loads.openCount).toBe(0);
  });

  /** A compaction up to offset 5 has overtaken a load, whose request for headers is still in flight. */
  function readingPrefix(state?: Uint8Array): Loads {
    const loads = new Loads([[0]], 1);
    loads.producerOf = (base) => base;
    loads.start(0, 20);
    loads.respond();
    loads.prefix = { end: 5, state: state ?? loads.stateAt(5) };
    loads.tick();
    return loads;
  }

  test("a failed read of the last chunk is repeated, and not taken for lost state", () => {
    const loads = readingPrefix(noBytes);
    loads.respond();
    loads.finishPrefixRead("failed");
    loads.prefix.state = loads.stateAt(5);
    loads.tick();
    loads.finishPrefixRead();
    loads.run();
    loads.expectLoaded(0);
    expect(loads.events).toEqual([]);
  });

  test("the chunk read of a replaced load sends no request", () => {
    const loads = readingPrefix();
    loads.start(0, 30);
    loads.finishPrefixRead();
    expect(loads.openCount).toBe(1);
    loads.respond();
    loads.finishPrefixRead();
    loads.run();
    loads.expectLoaded(0);
  });

  test.each([
    ["complete", undefined, 0, "out-of-order", []],
    ["lost", noBytes, 0, "append", ["producers-incomplete"]],
    ["built after a trim", undefined, 2, "append", []],
  ] as const)(
    "an unseen producer may continue only if a chunk's state lacks batches (%s)",
    (_, state, logStart, kind, events) => {
      const loads = Object.assign(readingPrefix(state), { logStart });
      loads.finishPrefixRead();
      loads.run();
      expect(loads.tables.get(0)?.validate(99, 0, 3, 1, true).kind).toBe(kind);
      expect(loads.events).toEqual([...events]);
    },
  );

  test("a transactional load continues from a log start offset that has overtaken it", () => {
    const loads = Object.assign(new Loads([[0]], 1), { isTransactional: true });
    loads.start(0, 40);
    loads.respond();
    loads.logStart = 25;
    loads.tick();
    expect(loads.requestTo(0).from).toBe(25);
    loads.run();
    expect(loads.tables.get(0)?.validate(39 % 7, 0, 39, 1).kind).toBe("duplicate");
  });

  test("a replica that has repaired a gap is read again", () => {
    const loads = Object.assign(new Loads([[0, 1]], 1), { gap: 15, isConclusive: false });
    loads.start(0, 2000);
    loads.run((node) => node === 1);
    Object.assign(loads, { gap: -1, isConclusive: true });
    loads.run((node) => node === 1);
    loads.expectLoaded(0);
  });

  test("a load asks for ticks only while it has headers left to apply", () => {
    const loads = Object.assign(new Loads([[0]], 1), { pageSize: 40_000 });
    loads.start(0, 40_000);
    loads.respond();
    expect(loads.hasBacklog).toBe(false);
    loads.respond();
    expect(loads.hasBacklog).toBe(true);
    loads.run();
    expect(loads.hasBacklog).toBe(false);
  });

  test.each([
    ["known producers", (base: number) => base % 7, headersPerStepMax],
    ["descending ids", (base: number) => keyedProducerIdMin - 1 - base, headersPerStepMax / 2],
  ])("a step applies a bounded number of headers (%s)", (_, producerOf, countMax) => {
    const loads = Object.assign(new Loads([[0]], 1), { pageSize: 40_000, producerOf });
    const applied = spyOn(ProducerTable.prototype, "recordBatch");
    let worst = 0;
    loads.start(0, 40_000);
    for (let step = 0; step < 100; step += 1) {
      if (step < 2) loads.respond();
      else loads.tick();
      worst = Math.max(worst, applied.mock.calls.length);
      applied.mockClear();
    }
    applied.mockRestore();
    expect(worst).toBeLessThanOrEqual(countMax);
    loads.expectLoaded(0);
  });

  test("a replay keeps only as many idempotency keys as a leader can hold, the newest", () => {
    const loads = new Loads([[0]], 1);
    loads.pageSize = 20_000;
    // Key 0 is stored again, as after an eviction.
    loads.producerOf = (base) => keyedProducerIdMin + (base === 1000 ? 0 : base);
    loads.start(0, producersPerPartitionMax + 11);
    loads.run();
    const table = loads.tables.get(0);
    expect(table?.count).toBe(producersPerPartitionMax);
    const isKept = [0, 1, 10, 11].map((key) => table?.has(keyedProducerIdMin + key));
    expect(isKept).toEqual([true, false, false, true]);
  });
});
