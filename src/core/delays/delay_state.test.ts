import { expect, test } from "bun:test";
import { viewOf } from "../../base/arrays.ts";
import { Random } from "../../base/random.ts";
import { Attribute, Codec } from "../../contracts/log/batch_summary.ts";
import { DelayHeader } from "../../contracts/log/delays.ts";
import { textHeader, textOf } from "../../wire/delayed_records.ts";
import { buildBatch, readPayload } from "../../wire/records.ts";
import { cancelHeader } from "./cancel_results.ts";
import { DelayState } from "./delay_state.ts";
import { IdTable } from "./id_table.ts";

const secret = Int32Array.of(1, 2, 3, 4);
const bytesOf = (text: string) => new TextEncoder().encode(text);

test("id table: it agrees with a Map while it grows and shrinks", () => {
  const table = new IdTable(secret);
  const model = new Map<string, number>();
  const random = new Random([1, 2, 3, 4], 1);
  let mismatches = 0;
  for (const setPercent of [90, 5]) {
    for (let i = 0; i < 60_000; i += 1) {
      const id = `id-${random.below(15_000)}`;
      if (table.select(bytesOf(id)) !== (model.get(id) ?? -1)) mismatches += 1;
      if (random.below(100) < setPercent) {
        model.set(id, 2 ** 47 + 65_521 * i);
        table.set(2 ** 47 + 65_521 * i, 1000);
      } else if (model.delete(id)) table.remove();
    }
    expect([mismatches, table.count]).toEqual([0, model.size]);
    expect(Math.abs(table.recordBytes / model.size - 1000)).toBeLessThan(30);
    expect(table.memoryBytes).toBeLessThan(100_000 + 40 * model.size);
  }
});

/** A delay partition without a node. */
class Log {
  readonly state = new DelayState(secret, 2000);
  readonly windowBytes = 20_000;
  readPageCount = 0;
  readonly #batches = new Map<number, Uint8Array>();

  /** A due time of null cancels. */
  append(id: string, due: number | null): void {
    const baseOffset = this.#batches.size;
    const headers = due === null ? [] : [textHeader(DelayHeader.deliverAt, due)];
    const record = {
      key: bytesOf(id),
      value: due === null ? null : bytesOf("v"),
      timestamp: 0,
      headers,
    };
    const batch = buildBatch([record], { baseOffset });
    this.#batches.set(baseOffset, batch);
    this.state.apply(batch, baseOffset);
    this.state.window.trim(this.windowBytes);
  }

  /** Returns whether there was a page to read. */
  readPage(): boolean {
    const page = this.state.window.pageToRead(this.windowBytes);
    if (page === undefined) return false;
    const pages = this.state.pages.takeRun(page, 0, () => false);
    const offsets = Array.from({ length: page.end - page.start }, (_, i) => page.start + i);
    this.state.fill(
      pages,
      offsets.flatMap((at) => this.#batches.get(at) ?? []),
    );
    this.state.window.trim(this.windowBytes);
    this.readPageCount += 1;
    return true;
  }

  /** Ends the next record, and returns its ID. */
  deliver(): string | undefined {
    while (this.state.window.peek(Infinity) === undefined) if (!this.readPage()) return undefined;
    const id = textOf(readPayload(this.state.window.peek(Infinity)?.payload ?? bytesOf("")).key);
    this.state.window.take();
    this.append(id, null);
    return id;
  }
}

test.each([1, 2, 3])(
  "delay state: a small window yields the waiting records in order (seed %i)",
  (seed) => {
    const log = new Log();
    const random = new Random([seed, 2, 3, 4], 1);
    /** In offset order. */
    const model = new Map<string, number>();
    const expectNext = (): void => {
      const [id] = [...model].reduce((a, b) => (b[1] < a[1] ? b : a));
      expect(log.deliver()).toBe(id);
      model.delete(id);
    };
    for (let i = 0; i < 2500; i += 1) {
      const id = `id-${random.below(1000)}`;
      const choice = random.below(10);
      if (choice < 7) {
        const due = choice === 0 ? null : random.below(10 ** seed);
        log.append(id, due);
        model.delete(id);
        if (due !== null) model.set(id, due);
      } else if (choice === 7) log.readPage();
      else if (model.size > 0) expectNext();
    }
    expect(log.state.ids.count).toBe(model.size);
    while (model.size > 0) expectNext();
    expect([log.deliver(), log.state.window.nextDue]).toEqual([undefined, Infinity]);
    expect(log.state.window.memoryBytes + log.state.pages.memoryBytes).toBeLessThan(500);
  },
);

test("delay state: records that were sent in the order of their due times are read about once", () => {
  const log = new Log();
  for (let i = 0; i < 3000; i += 1) log.append(`id-${i}`, i);
  const pageCount = (3000 * 100) / 2000;
  for (let i = 0; i < 3000; i += 1) log.deliver();
  expect(log.readPageCount).toBeLessThan(2 * pageCount);
});

test("delay state: batches that only a mirror could have written are ignored", () => {
  const state = new DelayState(secret, 2000);
  const headers = [textHeader(DelayHeader.deliverAt, 5)];
  const record = { key: bytesOf("a"), value: bytesOf("v"), timestamp: 0, headers };
  const compressed = buildBatch([record]);
  viewOf(compressed).setInt16(21, Codec.gzip);
  const beyondItsEnd = buildBatch([{ ...record, key: null }, record]);
  viewOf(beyondItsEnd).setInt32(23, 0);
  const batches = [
    compressed,
    beyondItsEnd,
    buildBatch([record], { attributes: Attribute.control | Attribute.transactional }),
    buildBatch([{ ...record, key: new Uint8Array(25), value: new Uint8Array(100) }]),
    buildBatch([{ ...record, value: null }]),
  ];
  for (const [base, batch] of batches.entries()) state.apply(batch, base);
  expect([state.ids.count, state.outbox.recordCount, state.cancels.memoryBytes]).toEqual([0, 0, 0]);
  expect(state.waitingIn(batches)).toEqual([]);
});

test("delay state: a refill skips the batches before its page", () => {
  const state = new DelayState(secret, 1);
  const batches = [9, 8].map((due, baseOffset) => {
    const headers = [textHeader(DelayHeader.deliverAt, due)];
    const record = { key: bytesOf(`${due}`), value: bytesOf("v"), timestamp: 0, headers };
    return buildBatch([record], { baseOffset });
  });
  state.window.cutoff = { due: 0, order: 0, offset: 0 };
  for (const [base, batch] of batches.entries()) state.apply(batch, base);
  const page = state.window.pageToRead(1000);
  state.fill(page === undefined ? [] : [page], batches);
  expect(Array.from(state.window.records(), ({ due }) => due)).toEqual([8]);
});

test("delay state: canceled records leave the window's heap, and old results of cancels their pages", () => {
  const { state } = new Log();
  const tokenOf = (i: number) => String(i).padStart(22, "0");
  const results = Array.from({ length: 1000 }, () => true);
  for (let i = 0; i < 1500; i += 1) {
    const key = bytesOf("a");
    const timestamp = 0;
    const headers = [textHeader(DelayHeader.deliverAt, 5)];
    const cancel = { key, value: null, timestamp, headers: [cancelHeader(tokenOf(i), results)] };
    state.apply(buildBatch([{ key, value: key, timestamp, headers }, cancel]), 2 * i);
  }
  expect([state.cancels.of(tokenOf(0)), state.cancels.of(tokenOf(1499))]).toEqual([
    undefined,
    results,
  ]);
  expect(state.pages.from(0).next().value?.start).toBeGreaterThan(0);
  expect(state.window.nextDue).toBe(Infinity);
});
