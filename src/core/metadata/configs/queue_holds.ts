// The topic config that lists the queues whose unfinished jobs the default retention must keep (ADR 210).
// An element is a percent-encoded group ID, followed by ":first-use" if no one has declared the queue.

import type { ConfigChange } from "../../../contracts/host/commands.ts";
import { listOf } from "./config_spec.ts";

export const holdsConfig = "pyralog.queue.holds";

type HoldKind = "declared" | "first-use";
/** By group. */
export type Holds = ReadonlyMap<string, HoldKind>;

export const holdsPattern = /^(?:[^\s,:]+(?::first-use)?(?:,|$))*$/;
const suffixes = { declared: "", "first-use": ":first-use" } as const;

/** A group can be listed with both kinds, and is then declared. */
export function parseHolds(text: string): Holds {
  const holds = new Map<string, HoldKind>();
  for (const element of listOf(text)) {
    const [encoded = "", suffix] = element.split(":");
    const group = decode(encoded);
    if (suffix === undefined) holds.set(group, "declared");
    else if (!holds.has(group)) holds.set(group, "first-use");
  }
  return holds;
}

/** The controller applies these to the current list, so the changes of several groups do not conflict. */
export function holdOperations(
  operation: "append" | "subtract",
  group: string,
  kinds: readonly HoldKind[],
): ConfigChange["operations"] {
  const value = kinds.map((kind) => formatHold(group, kind)).join();
  return [{ name: holdsConfig, operation, value }];
}

export function formatHold(group: string, kind: HoldKind): string {
  return encodeURIComponent(group.toWellFormed()) + suffixes[kind];
}

/** Identifies the groups in a trim. It is 0 only if there are none. */
export function digestOf(holds: Holds): number {
  let hash = 0;
  for (const group of holds.keys())
    for (const character of `${group},`)
      hash = Math.imul(hash ^ (character.codePointAt(0) ?? 0), 0x01000193);
  return holds.size === 0 ? 0 : hash | 1;
}

function decode(encoded: string): string {
  try {
    return decodeURIComponent(encoded);
  } catch (error) {
    // An operator can write a stray percent sign.
    if (error instanceof URIError) return encoded;
    throw error;
  }
}
