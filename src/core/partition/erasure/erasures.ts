// Reports how far the erasures of the partitions that this node leads have come (ADR 415).

import type { Slot } from "../../../base/ids.ts";
import type { Steps } from "../../../base/steps.ts";
import { hasUnreadableBelow } from "../../../contracts/log/prefix.ts";
import { erasureStates, type PartitionErasure } from "../../../contracts/operations/erasures.ts";
import { dirtyStartOf } from "../compaction/pass.ts";
import type { Environment } from "../environment.ts";
import type { PartitionFeature } from "../features.ts";
import { deadlineOf } from "./deadlines.ts";
import type { MarkerSearch } from "./marker_search.ts";

interface Logs {
  readonly markers: MarkerSearch;
  readonly transactions: { lastStableOf(slot: Slot): number };
  highWatermarkOf(slot: Slot): number;
}

export class Erasures implements PartitionFeature {
  readonly #env: Environment;
  readonly #logs: Logs;

  constructor(env: Environment, logs: Logs) {
    this.#env = env;
    this.#logs = logs;
  }

  tick(): void {}

  /** Returns null if the search must be repeated. */
  *describe(
    slot: Slot,
    keys: readonly Uint8Array[],
    owner: string,
  ): Steps<PartitionErasure[] | null> {
    const { image } = this.#env;
    const topic = image.slotTopic(slot);
    const start = image.logStartOf(slot);
    const end = this.#logs.highWatermarkOf(slot);
    const found = yield* this.#logs.markers.findLast(slot, keys, start, end, owner);
    if (found === null || topic === undefined) return null;
    return found.map((marker) => {
      const none = { state: 0, markerOffset: -1, markerTimestamp: -1, deadline: -1 };
      if (marker === null) return { ...none, hasRecords: false, waitsFor: null };
      const isRemoved =
        marker.offset < dirtyStartOf(this.#env, slot) &&
        !hasUnreadableBelow(image.prefixOf(slot), start, marker.offset);
      const isStable = marker.offset < this.#logs.transactions.lastStableOf(slot);
      return {
        state: erasureStates.indexOf(isRemoved ? "removed" : isStable ? "hidden" : "none"),
        markerOffset: marker.offset,
        markerTimestamp: marker.timestamp,
        hasRecords: false,
        waitsFor: isStable ? "the cleaner" : "the end of an open transaction",
        deadline: deadlineOf(this.#env, slot, topic, marker.timestamp),
      };
    });
  }
}
