// What the record browser shows, as it is stored in the URL, and the search that it stands for.

import { parseHeaderCondition } from "../../contracts/operations/search.ts";
import type { ScanRequest } from "./scan.ts";

export const defaults = {
  from: "newest",
  at: "",
  until: "",
  partition: "",
  limit: "100",
  filter: "",
  mode: "text",
  partitioner: "any",
  format: "schema",
  isolation: "committed",
  record: "",
};
export const limits = ["20", "100", "500", "2000", "10000"];
export const formats = [
  ["schema", "Automatic"],
  ["auto", "No registry"],
  ["text", "Text"],
  ["base64", "Binary"],
] as const;
export const starts = {
  newest: "Newest",
  oldest: "Oldest",
  offset: "Offset",
  time: "Time",
  live: "Live tail",
};

export const modes = [
  ["text", "Text", "Search keys, values and headers"],
  ["key", "Key", "The exact key"],
  ["bytes", "Binary key", "00 00 00 2a"],
  ["header", "Header", "name, or name=value"],
  ["cel", "CEL", 'value.total > 100 && key.startsWith("a")'],
] as const;
export const partitionerOptions = [
  ["any", "Any"],
  ["murmur2", "murmur2 (Java)"],
  ["crc32", "crc32 (librdkafka)"],
  ["fnv1a", "fnv1a (Sarama)"],
] as const;

type View = typeof defaults;

export function formatOf(view: View) {
  return formats.find(([format]) => format === view.format)?.[0] ?? "schema";
}

export function isolationOf(view: View) {
  return view.isolation === "all" ? "read_uncommitted" : "read_committed";
}

export function isKeyMode(mode: string): boolean {
  return mode === "key" || mode === "bytes";
}

/** What the Filter box accepts for a binary key. */
export const hexPattern = "\\s*([0-9a-fA-F]{2}\\s*)*";

function base64OfHex(text: string): string {
  const pairs = text.match(/[0-9a-f]{2}/gi) ?? [];
  return btoa(pairs.map((pair) => String.fromCharCode(Number.parseInt(pair, 16))).join(""));
}

function filterOf({ mode, filter, partitioner }: View): Partial<ScanRequest["search"]> {
  if (filter === "") return {};
  if (mode === "cel") return { expression: filter };
  if (mode === "header") return { headers: [parseHeaderCondition(filter)] };
  if (!isKeyMode(mode)) return { text: filter };
  const known = partitionerOptions.find(([name]) => name === partitioner);
  const key = mode === "key" ? { key: filter } : { keyBase64: base64OfHex(filter) };
  // The node knows if only one partition can have the key.
  return known === undefined || known[0] === "any" ? key : { ...key, partitioner: known[0] };
}

export function toRequest(topic: string, view: View): ScanRequest {
  const limit = Number(limits.includes(view.limit) ? view.limit : defaults.limit);
  const isLive = view.from === "live";
  return {
    topic,
    isLive,
    search: {
      ...filterOf(view),
      ...(view.partition !== "" && { partition: Number(view.partition) }),
      ...(isLive && { from: `-${limit}` }),
      ...(view.from === "offset" && { from: `offset:${Number(view.at) || 0}` }),
      ...(view.from === "time" && { from: `time:${view.at}` }),
      ...(view.from === "time" && view.until !== "" && { to: `time:${view.until}` }),
      order: isLive || view.from === "newest" ? "newest" : "oldest",
      limit,
      keyFormat: formatOf(view),
      valueFormat: formatOf(view),
      isolation: isolationOf(view),
    },
  };
}
