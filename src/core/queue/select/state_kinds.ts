// Chooses between the ordered and the unordered state of a share group's partition. After a change of
// the group's config, a partition keeps its kind until the other one can take over (ADR 232).

import { type DeliveryState, isArchiving } from "../../../contracts/log/share.ts";
import type { Backoffs } from "../store/backoffs.ts";
import { OrderedPartition } from "./ordered_partition.ts";
import { type DeliveryRules, SharePartition } from "./share_partition.ts";

export type AnyShareState = SharePartition | OrderedPartition;

/** Whether a state of the other kind would run no job twice, and lose no dead letter. */
export function canSwitch(state: AnyShareState): boolean {
  return state.isOrdered ? state.isEmpty : state.inFlightCount + state.archivingCount === 0;
}

export function createShareState(
  stored: DeliveryState,
  rules: DeliveryRules & { readonly isOrdered: boolean },
  now: number,
  backoffs: Backoffs,
): AnyShareState {
  const isOrdered = stored.ordered
    ? rules.isOrdered || stored.startOffset < stored.ordered.scanOffset || stored.runs.length > 0
    : rules.isOrdered && !stored.locks?.length && !stored.runs.some(isArchiving);
  return new (isOrdered ? OrderedPartition : SharePartition)(stored, rules, now, backoffs);
}
