// How the controller validates, changes and identifies a topic's holds (ADR 210).

import type { ConfigChange } from "../../../contracts/host/commands.ts";
import {
  formatHold,
  type HoldKind,
  type Holds,
  holdsConfig,
} from "../../../contracts/operations/queue_holds.ts";

export { type Holds, parseHolds } from "../../../contracts/operations/queue_holds.ts";

export const holdsPattern = /^(?:[^\s,:]+(?::first-use)?(?:,|$))*$/;

/** The controller applies these to the current list, so the changes of several groups do not conflict. */
export function holdOperations(
  operation: "append" | "subtract",
  group: string,
  kinds: readonly HoldKind[],
): ConfigChange["operations"] {
  const value = kinds.map((kind) => formatHold(group, kind)).join();
  return [{ name: holdsConfig, operation, value }];
}

/** Identifies the groups in a trim. It is 0 only if there are none. */
export function digestOf(holds: Holds): number {
  let hash = 0;
  for (const group of holds.keys())
    for (const character of `${group},`)
      hash = Math.imul(hash ^ (character.codePointAt(0) ?? 0), 0x01000193);
  return holds.size === 0 ? 0 : hash | 1;
}
