// Keeps the ISR in the metadata current. It reports the gaps that this node finds, as a leader
// or in its own replicas, and reports its own gaps closed once repair has finished.

import type { PartitionName } from "../../contracts/host/commands.ts";
import { type Gap, mergeGaps, type RecordedGap } from "../../contracts/log/epochs.ts";
import type { Slot } from "../../base/ids.ts";
import { retryIntervalMs } from "../../limits/limits.ts";
import { portionOf } from "../../limits/portions.ts";
import type { Environment } from "./environment.ts";

export class IsrReporter {
  readonly #env: Environment;
  readonly #hasClosed: (slot: Slot, gap: RecordedGap) => boolean;
  readonly #unreported = new Map<string, { readonly slot: Slot; readonly gap: Required<Gap> }>();
  /** Partitions in which this node has a gap, in the order of their next check. */
  readonly #outOfSync = new Set<Slot>();
  /** Infinite while a command is in flight. */
  #nextReportAt = 0;

  constructor(env: Environment, hasClosed: (slot: Slot, gap: RecordedGap) => boolean) {
    this.#env = env;
    this.#hasClosed = hasClosed;
  }

  get outOfSync(): ReadonlySet<Slot> {
    return this.#outOfSync;
  }

  /** The gaps that wait for their report. */
  get unreportedCount(): number {
    return this.#unreported.size;
  }

  report(slot: Slot, gap: Gap): void {
    const key = `${slot}/${gap.node}`;
    this.#unreported.set(key, { slot, gap: mergeGaps(gap, this.#unreported.get(key)?.gap) });
  }

  /** Prepares the slot of a deleted partition for another one. */
  reset(slot: Slot): void {
    this.#outOfSync.delete(slot);
    for (const [key, each] of this.#unreported)
      if (each.slot === slot) this.#unreported.delete(key);
  }

  onIsrChange(slot: Slot): void {
    const { image, settings } = this.#env;
    if (image.gaps.find(slot, settings.nodeId) === undefined) this.#outOfSync.delete(slot);
    else this.#outOfSync.add(slot);
  }

  tick(): void {
    const { image, settings, now } = this.#env;
    if (this.#unreported.size + this.#outOfSync.size === 0) return;
    const self = image.nodeOf(settings.nodeId);
    if (now < this.#nextReportAt || image.isLoadingSnapshot || self?.bootId !== settings.bootId)
      return;
    this.#nextReportAt = now + retryIntervalMs;
    const countMax = portionOf(settings, "gapsPerReport", this.#unreported.size);
    const taken = this.#unreported.entries().take(countMax).toArray();
    for (const [key] of taken) this.#unreported.delete(key);
    // A slot that was deleted before this command can be reused before the command is rejected.
    const reports = taken.filter(([, { slot }]) => image.slotTopic(slot) !== undefined);
    const gaps = reports.flatMap(([, { slot, gap }]) => this.#withName(slot, gap));
    const closed = this.#findClosed();
    if (gaps.length + closed.length === 0) return;
    this.#nextReportAt = Infinity;
    const { node, incarnation } = self;
    this.#env.propose({ kind: "alter-isr", node, incarnation, gaps, closed }, (outcome) => {
      this.#nextReportAt = now + retryIntervalMs;
      if (outcome.kind === "rejected")
        for (const [, { slot, gap }] of reports) this.report(slot, gap);
    });
  }

  #findClosed(): readonly (PartitionName & { readonly version: number })[] {
    const { image, settings } = this.#env;
    const countMax = portionOf(settings, "gapsPerReport", this.#outOfSync.size);
    const slots = this.#outOfSync.values().take(countMax).toArray();
    return slots.flatMap((slot) => {
      this.#outOfSync.delete(slot);
      const gap = image.gaps.find(slot, settings.nodeId);
      if (gap === undefined) return [];
      this.#outOfSync.add(slot);
      return this.#hasClosed(slot, gap) ? this.#withName(slot, { version: gap.version }) : [];
    });
  }

  /** Returns nothing for a deleted topic. */
  #withName<T>(slot: Slot, fields: T): readonly (PartitionName & T)[] {
    const { image } = this.#env;
    const topic = image.slotTopic(slot)?.id;
    return topic === undefined ? [] : [{ topic, partition: image.slotPartition(slot), ...fields }];
  }
}
