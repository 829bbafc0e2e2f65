// The topic config that lists the queues whose unfinished jobs the default retention must keep (ADR 210).
// An element is a percent-encoded group ID, followed by ":first-use" if no one has declared the queue.

export const holdsConfig = "pyralog.queue.holds";

export type HoldKind = "declared" | "first-use";
/** By group. */
export type Holds = ReadonlyMap<string, HoldKind>;

const suffixes = { declared: "", "first-use": ":first-use" } as const;

/** A group can be listed with both kinds, and is then declared. */
export function parseHolds(text: string): Holds {
  const holds = new Map<string, HoldKind>();
  for (const element of text.match(/[^\s,]+/g) ?? []) {
    const [encoded = "", suffix] = element.split(":");
    const group = decode(encoded);
    if (suffix === undefined) holds.set(group, "declared");
    else if (!holds.has(group)) holds.set(group, "first-use");
  }
  return holds;
}

export function formatHold(group: string, kind: HoldKind): string {
  return encodeURIComponent(group.toWellFormed()) + suffixes[kind];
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
