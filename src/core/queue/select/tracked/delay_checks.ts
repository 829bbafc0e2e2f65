// Compares the new jobs of a page with the delayed jobs of their IDs, before the scan admits them (ADR 400).
// README.md has the order rules.

import { type Steps, waitFor } from "../../../../base/steps.ts";
import { placeTextOf } from "../../../../wire/delayed_records.ts";
import { readPayload } from "../../../../wire/records.ts";
import { type DelayLink, delayLinkOf, parsePlace } from "../../../metadata/metadata.ts";
import { callLeader } from "../../../partition/partition.ts";
import type { ShareHost } from "../../share_host.ts";
import { readJobHeaders } from "../job_headers.ts";
import type { RecordPage } from "../record_page.ts";
import type { SuppliedPartition } from "../supplier.ts";
import type { IdOrder } from "./id_order.ts";
import type { IdDigest } from "./job_options.ts";

/** What the checks have found out about a page. */
export interface Verdicts {
  /** The scan must stop before this offset. */
  readonly end: number;
  /** Whether the page's current job, which has this ID, is dropped for a delayed job or as one. */
  isDropped(id: IdDigest): boolean;
}

/** Fetches that have reached their deadline wait this long for a check. */
const pendingMs = 1000;
/** Between two checks of a job that waits for a transaction. */
const blockedMs = 100;

export class DelayChecks {
  readonly #host: ShareHost;
  readonly #partition: SuppliedPartition;
  readonly #order: IdOrder;
  /** Of the metadata that the order has. */
  #imageIndex = -1;
  /** A check has found a duplicate since the last save that this class has awaited. */
  #hasNewDuplicates = false;
  /** Monotonic ms. */
  #retryAt = 0;

  constructor(host: ShareHost, partition: SuppliedPartition, order: IdOrder) {
    this.#host = host;
    this.#partition = partition;
    this.#order = order;
  }

  /** The delay leader has not responded for a while. */
  get isSlow(): boolean {
    return this.#host.now >= this.#order.stalledSince + pendingMs;
  }

  get canScan(): boolean {
    return this.#host.now >= this.#retryAt;
  }

  followMetadata(): void {
    const { image, partitions } = this.#host;
    const { slot, group } = this.#partition;
    if (this.#imageIndex === image.index || !partitions.isOpen(slot)) return;
    this.#imageIndex = image.index;
    const found = delayLinkOf(image, image.slotTopic(slot));
    const link = found?.groups.includes(group) ? found : null;
    const delayEpoch = link === null ? Infinity : image.epochOf(link.delaySlot);
    this.#order.bind(link, delayEpoch, partitions.highWatermarkOf(slot));
  }

  /** Checks the jobs from offset `from` on, and leaves the page at its first record. Returns nothing without a delay topic. */
  *check(page: RecordPage, from: number): Steps<Verdicts | undefined> {
    const order = this.#order;
    const { link } = order;
    const jobs = link === null ? [] : jobsToCheck(page, Math.max(from, order.checksFrom));
    const checked = link !== null && jobs.length > 0 ? yield* this.#send(link, jobs) : null;
    order.isBlocked = checked?.isBlocked === true;
    if (order.isBlocked) order.wakeAt = this.#retryAt = this.#host.now + blockedMs;
    else [order.stalledSince, order.wakeAt] = [Infinity, Infinity];
    if (link === null) return undefined;
    const duplicates = new Set(checked?.duplicates);
    this.#hasNewDuplicates ||= duplicates.size > 0;
    const placeOf = (): number =>
      parsePlace(this.#host.image, link, placeTextOf(readPayload(page.payload()).headers));
    return {
      end: checked === null || checked.stoppedAt < 0 ? Infinity : checked.stoppedAt,
      isDropped: (id) =>
        page.isDue ? order.isOvertaken(id, placeOf) : duplicates.has(page.offset),
    };
  }

  *#send(link: DelayLink, jobs: ReturnType<typeof jobsToCheck>) {
    const order = this.#order;
    const partition = this.#partition;
    // After a tombstone, the next leader would not find these duplicates again.
    if (this.#hasNewDuplicates && jobs.some(({ replaces }) => replaces) && !order.isClosed) {
      this.#hasNewDuplicates = false;
      yield* waitFor<number>((done) => void partition.sync(done));
    }
    order.pause();
    order.isChecking = true;
    const { now } = this.#host;
    order.stalledSince = Math.min(order.stalledSince, now);
    order.wakeAt = now + pendingMs;
    partition.markChanged();
    const isNeeded = (): boolean => !order.isClosed && order.link?.delayTopic === link.delayTopic;
    const checked = yield* callLeader<"check">(this.#host, {
      slotOf: () => (isNeeded() ? link.delaySlot : undefined),
      messageOf: () => ({ kind: "check", lastSync: order.lastSync, jobs }),
      isCurrent: (response) => order.isCurrent(response),
    });
    order.isChecking = false;
    return checked;
  }
}

/** A due job has been a delayed job itself. Its producer ID tells that, because headers can be copied. */
function jobsToCheck(page: RecordPage, from: number) {
  const jobs: { id: Uint8Array; offset: number; replaces: boolean }[] = [];
  if (page.to <= from) return jobs;
  for (const each = page.fromStart(); each.offset < each.to; each.next()) {
    if (each.offset < from || each.isDue) continue;
    const { id, ifExists } = readJobHeaders(each.headers());
    if (id !== null && ifExists !== undefined)
      jobs.push({ id, offset: each.offset, replaces: ifExists === "replace" });
  }
  return jobs;
}
