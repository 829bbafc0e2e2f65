// A service that reaches three nodes through nginx. It writes keyed records with an Idempotency-Key, and
// reads them with four workers of a group, two of a queue, and a stream of events.
//
// The log must have each record once, at its acknowledged offset. The events and the group must get each
// partition in order, and two leases on a partition must never overlap. The summary has the longest
// waits, apart from those for a lease or lock whose response was lost with its node.

import { deepEqual, equal, ok } from "node:assert/strict";
import { elementAt } from "../../../../src/base/arrays.ts";
import { startNginx } from "../../../harness/servers/nginx.ts";
import { ports } from "../cluster/members.ts";
import { report, waitFor, waitForGrowth } from "../tasks.ts";
import type { Fixture, Workload } from "../workload.ts";
import { textOf } from "./topics.ts";

const topic = "service";
const group = "service-group";
const queue = "service-queue";
const partitionCount = 6;
const waitMs = 30_000;
const reportedWaitMs = 5000;

interface Delivered {
  readonly partition: number;
  readonly offset: number;
  readonly value: number;
  readonly receipt: string;
  readonly deliveryCount: number;
}

class Reader {
  /** By record value: PARTITION/OFFSET. */
  readonly places = new Map<number, string>();
  /** By partition: the offset after the highest that was delivered. */
  readonly ends = Array.from({ length: partitionCount }, () => 0);
  repeatCount = 0;
  waitMsMax = 0;
}

export class HttpService implements Workload {
  readonly topics = [topic, "__consumer_offsets"];
  readonly #fixture: Fixture;
  readonly #url: string;
  readonly #stopWriters: (() => Promise<void>)[];
  readonly #stopped = new AbortController();
  /** By record value, from the acknowledgment of its write. Times are Unix ms. */
  readonly #written = new Map<number, { place: string; at: number }>();
  readonly #readers = { group: new Reader(), queue: new Reader(), events: new Reader() };
  /** By partition of the group: the acknowledged offset, and when a worker's lease or a lost one ends. */
  readonly #partitions = Array.from({ length: partitionCount }, () => ({
    acknowledged: 0,
    heldUntil: 0,
    lostUntil: 0,
  }));
  /** The expiry times of the leases that reached a worker. */
  readonly #received = new Set<number>();
  readonly #lost = { leases: new Set<number>(), lockCount: 0 };
  #lastEventId = "";
  #nextValue = 0;
  #writeMsMax = 0;

  private constructor(fixture: Fixture, url: string) {
    this.#fixture = fixture;
    this.#url = url;
    const { tasks, plan } = fixture;
    const repeat = (length: number, name: string, pauseMs: number, step: () => Promise<void>) =>
      Array.from({ length }, () =>
        tasks.repeat(name, pauseMs, () =>
          step().catch((error: unknown) => {
            if (!this.#stopped.signal.aborted) throw error;
          }),
        ),
      );
    this.#stopWriters = repeat(2, "an HTTP writer", plan.sizes.restMs ?? 150, () => this.#write());
    repeat(4, "a worker of the group", 1, () => this.#poll());
    repeat(2, "a worker of the queue", 1, () => this.#receive());
    repeat(1, "the reader of events", 100, () => this.#follow());
    repeat(1, "the search for lost leases", 2000, () => this.#findLostLeases());
  }

  static async start(this: void, fixture: Fixture): Promise<HttpService> {
    const { access, members, cleanup, logFolder } = fixture;
    await access.admin.createTopic({ name: topic, partitions: partitionCount });
    await access.admin.configure({ group: queue }, { "pyralog.share.retry.backoff.ms": "0" });
    await access.waitForMetadata();
    const upstreams = members.all.map(({ host }) => `${host}:${ports.http}`);
    return new HttpService(fixture, cleanup.use(await startNginx(upstreams, logFolder)).url);
  }

  /** Repeats the request after a 5xx or a broken connection. */
  async #post(path: string, body: object, statuses: readonly number[], headers = {}) {
    const { signal } = this.#stopped;
    const init = {
      method: "POST",
      body: JSON.stringify(body),
      headers: { "content-type": "application/json", ...headers },
      signal,
    };
    for (; ; await Bun.sleep(100)) {
      signal.throwIfAborted();
      const result = await fetch(`${this.#url}/v1/${path}`, init)
        .then(async (response) => ({ status: response.status, text: await response.text() }))
        .catch(() => null);
      if (result === null || result.status > 500) continue;
      ok(statuses.includes(result.status), `${path} returned ${result.status}: ${result.text}`);
      return { status: result.status, body: JSON.parse(result.text || "null") };
    }
  }

  async #write(): Promise<void> {
    const value = (this.#nextValue += 1);
    const start = Date.now();
    const headers = { "idempotency-key": `write-${value}` };
    const { body } = await this.#post(
      `topics/${topic}/records`,
      { key: `${value % 97}`, value },
      [200],
      headers,
    );
    const [{ partition, offset }] = body.offsets;
    this.#written.set(value, { place: `${partition}/${offset}`, at: Date.now() });
    this.#writeMsMax = Math.max(this.#writeMsMax, Date.now() - start);
  }

  /** The record's wait counts from its write, or from `blockedUntil` if that is later. */
  #note(
    name: "group" | "queue" | "events",
    { partition, offset, value }: Delivered,
    blockedUntil = 0,
  ): void {
    const reader = this.#readers[name];
    if (reader.places.has(value)) return void (reader.repeatCount += 1);
    reader.places.set(value, `${partition}/${offset}`);
    reader.ends[partition] = Math.max(elementAt(reader.ends, partition), offset + 1);
    const ms = Date.now() - Math.max(this.#written.get(value)?.at ?? Infinity, blockedUntil);
    if (ms > reportedWaitMs) report(`  ${partition}/${offset} waited ${ms} ms for the ${name}`);
    reader.waitMsMax = Math.max(reader.waitMsMax, ms);
  }

  async #poll(): Promise<void> {
    const { body } = await this.#post(`groups/${group}/poll`, { topic, waitMs }, [200]);
    const records: Delivered[] = body.records;
    if (records.length === 0) return;
    const expiresAt = Date.parse(body.expiresAt);
    this.#received.add(expiresAt);
    const stateOf = ({ partition }: Delivered) => elementAt(this.#partitions, partition);
    for (const record of records) {
      const { partition, offset } = record;
      const { heldUntil, acknowledged, lostUntil } = stateOf(record);
      ok(Date.now() >= heldUntil, `partition ${partition} has two leases`);
      ok(offset >= acknowledged, `${partition}/${offset} was delivered after its acknowledgment`);
      ok(
        offset <= elementAt(this.#readers.group.ends, partition),
        `the group skipped to ${partition}/${offset}`,
      );
      this.#note("group", record, this.#received.has(lostUntil) ? 0 : lostUntil);
    }
    for (const record of records) stateOf(record).heldUntil = expiresAt;
    // The work takes time, so that faults find open leases.
    await Bun.sleep(100);
    for (const record of records) stateOf(record).heldUntil = 0;
    const { status } = await this.#post(`groups/${group}/ack`, { lease: body.lease }, [204, 409]);
    if (status === 409) return ok(Date.now() >= expiresAt, "a lease ended before its time");
    for (const record of records)
      stateOf(record).acknowledged = Math.max(stateOf(record).acknowledged, record.offset + 1);
  }

  /** The metadata of a leased partition's offset ends with the expiry time. */
  async #findLostLeases(): Promise<void> {
    const offsets = await this.#fixture.access.admin.groups.offsets(group).catch(() => []);
    for (const { partition, metadata } of offsets) {
      const expiresAt = Number(metadata.split(" ").at(-1));
      if (expiresAt === 0 || this.#received.has(expiresAt)) continue;
      elementAt(this.#partitions, partition).lostUntil = expiresAt;
      this.#lost.leases.add(expiresAt);
    }
  }

  async #receive(): Promise<void> {
    const { body } = await this.#post(
      `groups/${queue}/receive`,
      { topic, maxRecords: 100, waitMs },
      [200],
    );
    const records: Delivered[] = body.records;
    const { ends, places } = this.#readers.queue;
    for (const record of records) {
      // A new leader ends a lock without counting it. But only a locked record can be overtaken.
      const wasLocked =
        record.deliveryCount > 1 || record.offset < elementAt(ends, record.partition);
      if (wasLocked && !places.has(record.value)) this.#lost.lockCount += 1;
      this.#note("queue", record, wasLocked ? Infinity : 0);
    }
    const receipts = records.map(({ receipt }) => receipt);
    if (receipts.length > 0) await this.#post(`groups/${queue}/accept`, { receipts }, [204, 409]);
  }

  /** Returns when the stream breaks. */
  async #follow(): Promise<void> {
    const response = await fetch(`${this.#url}/v1/topics/${topic}/records?from=earliest`, {
      headers: { accept: "text/event-stream", "last-event-id": this.#lastEventId },
      signal: this.#stopped.signal,
    }).catch(() => null);
    const stream = response?.body?.getReader();
    for (let text = ""; ;) {
      const chunk = await stream?.read().catch(() => null);
      if (chunk?.value === undefined) return;
      const events = (text + Buffer.from(chunk.value).toString()).split("\n\n");
      text = events.pop() ?? "";
      for (const event of events) {
        const [, id = "", data] = /^event: record\nid: (.*)\ndata: (.*)$/.exec(event) ?? [];
        if (data === undefined) continue;
        const record: Delivered = JSON.parse(data);
        equal(
          record.offset,
          this.#readers.events.ends[record.partition],
          `event ${id} is out of order`,
        );
        this.#lastEventId = id;
        this.#note("events", record);
      }
    }
  }

  waitForProgress(): Promise<void> {
    const ends = () => Object.values(this.#readers).flatMap((reader) => reader.ends);
    return waitForGrowth("every HTTP reader gets records of each partition", ends);
  }

  async finish(): Promise<string> {
    await Promise.all(this.#stopWriters.map((stop) => stop()));
    const expected = new Map(Array.from(this.#written, ([value, { place }]) => [value, place]));
    const figures = [];
    for (const [name, reader] of Object.entries(this.#readers)) {
      const { places } = reader;
      await waitFor(
        `the ${name} has ${expected.size} records`,
        () => places.size >= expected.size || places.size,
      );
      deepEqual(places, expected);
      figures.push(`${name}: ${reader.repeatCount} repeated, longest wait ${reader.waitMsMax} ms`);
    }
    this.#stopped.abort();
    let storedCount = 0;
    await using client = this.#fixture.access.client("admin");
    for await (const { partition, records } of client.consumer([{ topic }], { untilEnd: true }))
      for (const { offset, value } of records) {
        equal(`${partition}/${offset}`, expected.get(Number(textOf(value))));
        storedCount += 1;
      }
    equal(storedCount, expected.size);
    const { leases, lockCount } = this.#lost;
    return (
      `${storedCount} records stored once, slowest write ${this.#writeMsMax} ms; ${figures.join("; ")}; ` +
      `lost responses held ${leases.difference(this.#received).size} leases and at most ${lockCount} locks`
    );
  }
}
