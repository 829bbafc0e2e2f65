// An independent model of retention (ADR 115), for the topic of workloads/retention.ts. It sees every
// disk and the true time, and takes only the epochs and the topic's own configs from the metadata.
//
// R1  when a log start offset commits, every batch below it has expired under the configs of that moment
// R2  in the end, every other acknowledged batch is readable
// R3  in the end, the log exceeds its limits by little

import type { Slot } from "../../../src/base/ids.ts";
import { epochContaining } from "../../../src/contracts/log/epochs.ts";
import { ConfigResource } from "../../../src/core/metadata/metadata.ts";
import { batchMaxTimestamp } from "../../../src/wire/batch.ts";
import type { Observer } from "../cluster.ts";
import { wallClockStartMs } from "../node/node.ts";
import type { Scenario } from "../scenario.ts";

interface Batch {
  readonly base: number;
  readonly epoch: number;
  readonly bytes: number;
  readonly timestamp: number;
}

/** What the correct files say. No wrong one may shorten it. */
const defaults = { "retention.ms": 7 * 24 * 3_600_000, "retention.bytes": -1 };

const sizeOf = (batches: readonly Batch[]): number =>
  batches.reduce((sum, { bytes }) => sum + bytes, 0);

export class RetentionModel implements Observer {
  readonly #scenario: Scenario;
  readonly #name: string;
  readonly #slot: Slot;
  /** Clocks that may be ahead without harm: one, from three machines on (ADR 115). */
  readonly #toleratedClocks: number;
  /** The retained batches by base offset, including those that have left the disks for the bucket. */
  readonly #batches = new Map<number, Batch>();
  #epochs;
  #checkedIndex = 0;

  constructor(scenario: Scenario, name: string, slot: Slot) {
    const { image } = scenario.cluster;
    this.#scenario = scenario;
    this.#name = name;
    this.#slot = slot;
    this.#epochs = image.epochsOf(slot);
    this.#toleratedClocks = Number(
      new Set([...image.nodes()].map((each) => each.machine)).size > 2,
    );
  }

  get time(): number {
    return wallClockStartMs + Math.floor(this.#scenario.cluster.clock.now);
  }

  onCommitted(): void {
    const { image } = this.#scenario.cluster;
    if (image.index === this.#checkedIndex) return;
    this.#checkedIndex = image.index;
    const log = this.#readLog();
    this.#epochs = image.epochsOf(this.#slot);
    const ms = this.#limitOf("retention.ms");
    const bytes = this.#limitOf("retention.bytes");
    let laterBytes = sizeOf(log);
    for (const batch of log.filter(({ base }) => base < image.logStartOf(this.#slot))) {
      laterBytes -= batch.bytes;
      const ageMs = this.time + this.#excusedSkewMs() - batch.timestamp;
      this.#scenario.count(ageMs > ms ? "expiredByTime" : "expiredBySize");
      this.#scenario.checkDurable(
        ageMs > ms || laterBytes >= bytes,
        () =>
          `R1: offset ${batch.base} was deleted at ${ageMs} of ${ms} ms, before ${laterBytes} of ${bytes} bytes`,
      );
      this.#batches.delete(batch.base);
    }
  }

  /** `slackBytes` is the most that expires as a whole. `time` is a true time in the past. */
  findExcess(time: number, slackBytes: number): string | null {
    const skewMs = Math.min(...this.#scenario.cluster.nodes.map((node) => node.wallSkewMs));
    const oldest = time + skewMs - 1.1 * this.#limitOf("retention.ms") - 1;
    const log = this.#readLog();
    const kept = log.find(({ timestamp }) => timestamp >= oldest)?.base ?? Infinity;

    if (sizeOf(log.filter(({ base }) => base < kept)) > slackBytes)
      return "R3: expired batches are left";
    const isTooLarge = sizeOf(log) > 1.1 * this.#limitOf("retention.bytes") + slackBytes;
    return isTooLarge ? "R3: the partition exceeds its limit" : null;
  }

  #limitOf(name: keyof typeof defaults): number {
    const overrides = this.#scenario.cluster.image.configs.of(ConfigResource.topic, this.#name);
    const limit = Number(overrides.get(name) ?? defaults[name]);
    return limit < 0 || overrides.get("cleanup.policy") === "" ? Infinity : limit;
  }

  #excusedSkewMs(): number {
    const { nodes, options } = this.#scenario.cluster;
    const machines = Map.groupBy(nodes, ({ id }) => options.machineOf(id)).values();
    const skews = [...machines].map((all) => Math.max(...all.map((node) => node.wallSkewMsMax)));
    return skews.sort((a, b) => b - a)[this.#toleratedClocks] ?? 0;
  }

  #readLog(): Batch[] {
    const { image, nodes } = this.#scenario.cluster;
    const isInLog = ({ base, epoch }: { base: number; epoch: number }): boolean =>
      base >= this.#epochs.logStart && epochContaining(this.#epochs, base)?.epoch === epoch;
    // The epochs of an offloaded prefix are merged.
    for (const batch of this.#batches.values())
      if (batch.base >= image.prefixOf(this.#slot).end && !isInLog(batch))
        this.#batches.delete(batch.base);
    for (const { drive } of nodes) {
      const stored = drive.log.streams.get(`${image.slotTopic(this.#slot)?.id}/0`)?.batches ?? [];
      for (const { base, epoch, view } of stored.filter(isInLog)) {
        const timestamp = batchMaxTimestamp(view, 0);
        this.#batches.set(base, { base, epoch, bytes: view.byteLength, timestamp });
      }
    }
    return [...this.#batches.values()].sort((a, b) => a.base - b.base);
  }
}
