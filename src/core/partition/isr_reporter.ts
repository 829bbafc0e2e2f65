// Keeps the ISR in the metadata current. It reports the gaps that this node finds, as a leader
// or in its own replicas, and reports its own gaps closed once repair has finished. It logs the changes that
// its reports have made, in one line for each replica and reason.

import { elementAt } from "../../base/arrays.ts";
import type { PartitionName } from "../../contracts/host/commands.ts";
import {
  type Gap,
  type GapReason,
  gapReasons,
  mergeGaps,
  type RecordedGap,
} from "../../contracts/log/epochs.ts";
import type { NodeId, Slot } from "../../base/ids.ts";
import { retryIntervalMs } from "../../limits/limits.ts";
import { portionOf } from "../../limits/portions.ts";
import type { Environment } from "./environment.ts";

interface Report {
  readonly slot: Slot;
  readonly gap: Required<Gap>;
  readonly reason: GapReason;
}

interface IsrChange {
  readonly slot: Slot;
  readonly replica: NodeId;
  readonly reason: string;
}

/** A line of the log names at most this many partitions, and counts all. */
const namedPartitionsMax = 10;

export class IsrReporter {
  readonly #env: Environment;
  readonly #hasClosed: (slot: Slot, gap: RecordedGap) => boolean;
  readonly #unreported = new Map<string, Report>();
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

  report(slot: Slot, gap: Gap, reason: GapReason): void {
    const key = `${slot}/${gap.node}`;
    const earlier = this.#unreported.get(key);
    const merged = mergeGaps(gap, earlier?.gap);
    this.#unreported.set(key, { slot, gap: merged, reason: earlier?.reason ?? reason });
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
    const leaving = reports
      .filter(([, { slot, gap }]) => !this.#hasGap(slot, gap.node))
      .map(([, { slot, gap, reason }]) => ({
        slot,
        replica: gap.node,
        reason: gapReasons[reason],
      }));
    const joining = closed.flatMap(({ topic, partition }) => {
      const slot = image.topicById(topic)?.slotOf(partition);
      return slot === undefined ? [] : { slot, replica: node, reason: "it has caught up" };
    });
    this.#env.propose({ kind: "alter-isr", node, incarnation, gaps, closed }, (outcome) => {
      this.#nextReportAt = now + retryIntervalMs;
      if (outcome.kind === "rejected")
        for (const [, { slot, gap, reason }] of reports) this.report(slot, gap, reason);
      this.#log("isr-shrunk", leaving);
      this.#log("isr-expanded", joining);
    });
  }

  #hasGap(slot: Slot, node: NodeId): boolean {
    return this.#env.image.gaps.find(slot, node) !== undefined;
  }

  /** Logs those of the proposed changes that the metadata now has. */
  #log(event: "isr-shrunk" | "isr-expanded", proposed: readonly IsrChange[]): void {
    const { image } = this.#env;
    const changes = proposed.filter(
      ({ slot, replica }) =>
        image.slotTopic(slot) !== undefined &&
        this.#hasGap(slot, replica) === (event === "isr-shrunk"),
    );
    for (const group of Map.groupBy(changes, (each) => `${each.replica}/${each.reason}`).values()) {
      const { replica, reason } = elementAt(group, 0);
      const partitions = group
        .slice(0, namedPartitionsMax)
        .map(({ slot }) => `${image.slotTopic(slot)?.name}/${image.slotPartition(slot)}`)
        .join(" ");
      const fields = { replica, reason, partitionCount: group.length, partitions };
      this.#env.effects.log("info", event, fields);
    }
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
