// Creates the selector and the supplier of a partition. This is the only file that knows all their kinds.

import { type DeliveryState, isArchiving } from "../../../contracts/log/share.ts";
import type { Backoffs } from "../store/backoffs.ts";
import { KeySelector } from "./by_key/key_selector.ts";
import { KeySupplier } from "./by_key/key_supplier.ts";
import { OffsetSelector } from "./by_offset/offset_selector.ts";
import { OffsetSupplier } from "./by_offset/offset_supplier.ts";
import { type Selector, type SelectorKind, selectorKindOf } from "./selector.ts";
import type { SuppliedPartition, Supplier, Supplies } from "./supplier.ts";

/** A state keeps its kind while it has something that the `wanted` kind would lose, as in `canSwitch`. */
function kindOf(
  { startOffset, runs, locks, ordered }: DeliveryState,
  wanted: SelectorKind,
): SelectorKind {
  if (ordered) return startOffset < ordered.scanOffset || runs.length > 0 ? "by-key" : wanted;
  return locks?.length || runs.some(isArchiving) ? "by-offset" : wanted;
}

export function select(
  supplies: Supplies,
  partition: SuppliedPartition,
  stored: DeliveryState,
  backoffs: Backoffs,
): readonly [Selector, Supplier] {
  const { rules } = partition;
  const { now } = supplies.host;
  switch (kindOf(stored, selectorKindOf(rules))) {
    case "by-offset": {
      const selector = new OffsetSelector(stored, rules, now, backoffs);
      return [selector, new OffsetSupplier(supplies, partition, selector)];
    }
    case "by-key": {
      const selector = new KeySelector(stored, rules, now, backoffs);
      return [selector, new KeySupplier(supplies, partition, selector)];
    }
  }
}
