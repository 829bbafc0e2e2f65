// `pyralog consume` with a filter. A node searches the topic, so only the matches are downloaded.

import { elementAt } from "../base/arrays.ts";
import type { ConsumedRecord, Isolation } from "../client/client.ts";
import {
  formatRanges,
  type OffsetRange,
  type Partitioner,
  parseHeaderCondition,
  parseRanges,
  partitioners,
} from "../contracts/operations/search.ts";
import { type KeyPath, mergeKeyRecords } from "../contracts/operations/key_history.ts";
import type { SearchRequest, SearchResponse } from "../api/http/app.ts";
import { callApi, type ClusterTarget, findHttpAddress } from "./cluster.ts";
import { CommandError, CommandExit, usageError } from "./command_error.ts";
import { count, parseCount } from "./format.ts";
import { parseStartPosition } from "./start_position.ts";
import { escapeControls, printMessage, StatusLine } from "./terminal.ts";

/** `where` names a topic or its partitions. */
export function describeBlocked(where: string): string {
  return `an open transaction holds back the later records of ${where}; see "pyralog txn list", or add --isolation read_uncommitted`;
}

export interface SearchOptions {
  readonly key?: string;
  readonly partitioner?: Partitioner;
  readonly grep?: string;
  readonly header?: readonly string[];
  readonly where?: string;
  readonly from?: string;
  readonly last?: string;
  readonly to?: string;
  readonly follow?: boolean;
  readonly group?: string;
  readonly isolation?: Isolation;
}

type Selection = { readonly topic: string; readonly partition?: number };
/** Formats records of one partition. */
type Print = (
  topic: string,
  partition: number,
  records: readonly ConsumedRecord[],
) => Promise<string | Uint8Array>;

type Match = ConsumedRecord & { readonly partition: number };

const pageSize = 5000;
const progressMs = 250;

export function isSearch(options: SearchOptions): boolean {
  const { key, grep, header = [], where, to } = options;
  if (options.partitioner !== undefined && key === undefined)
    throw usageError("--partitioner needs --key", "add --key KEY, or omit --partitioner");
  if (options.last !== undefined && key === undefined)
    throw usageError(
      "--last needs --key",
      `add --key KEY, or use --from last:${options.last} for the last records of each partition`,
    );
  return (key ?? grep ?? header[0] ?? where ?? to) !== undefined;
}

/** The node gets the text, but a mistake in it is a usage error. */
function positionOf(text: string, option: string): string {
  parseStartPosition(text, option);
  return text;
}

function requestOf(options: SearchOptions): SearchRequest {
  const { key, partitioner, grep, header = [], where, last, to, isolation } = options;
  if (options.group !== undefined)
    throw usageError("a search cannot be combined with --group", "omit --group");
  if (to !== undefined && options.follow === true)
    throw usageError("--to cannot be combined with --follow", "omit one of them");
  return {
    ...(key !== undefined && { key }),
    ...(partitioner !== undefined && { partitioner }),
    ...(grep !== undefined && grep !== "" && { text: grep }),
    ...(where !== undefined && { expression: where }),
    ...(to !== undefined && { to: positionOf(to, "--to") }),
    ...(isolation !== undefined && { isolation }),
    headers: header.map(parseHeaderCondition),
    from:
      last === undefined
        ? positionOf(options.from ?? "earliest", "--from")
        : `last:${parseCount(last, "--last", 1)}`,
    keyFormat: "base64",
    valueFormat: "base64",
    timeoutMs: progressMs,
  };
}

function matchOf(view: SearchResponse["records"][number]): Match {
  const bytesOf = (base64?: string, text?: unknown) =>
    typeof text === "string"
      ? Buffer.from(text)
      : base64 === undefined
        ? null
        : Buffer.from(base64, "base64");
  return {
    partition: view.partition,
    offset: view.offset,
    timestamp: view.timestamp === null ? -1 : Date.parse(view.timestamp),
    key: bytesOf(view.keyBase64),
    value: bytesOf(view.valueBase64),
    ...(view.erased && { erased: true }),
    headers: (view.headers ?? []).map(({ key, value, valueBase64 }) => ({
      key,
      value: bytesOf(valueBase64, value),
    })),
  };
}

/** Prints at most `max` matches. Interrupting the process cancels the search. */
export async function search(
  target: ClusterTarget,
  selections: readonly Selection[],
  options: SearchOptions,
  max: number,
  print: Print,
): Promise<void> {
  const request = requestOf(options);
  const run = new SearchRun(target, await findHttpAddress(target), max, print);
  const searches = selections.map(({ topic, ...rest }) => ({
    topic,
    json: { ...request, ...rest },
  }));
  try {
    for (let isFirst = true; run.matches < max; isFirst = false) {
      try {
        for (const { topic, json } of searches) await run.searchToEnd(topic, json, isFirst);
      } catch (error) {
        // `--follow` outlasts a node restart.
        if (isFirst || !(error instanceof CommandError && error.code === CommandExit.unreachable))
          throw error;
      }
      if (options.follow !== true) break;
      await Bun.sleep(progressMs);
    }
  } finally {
    run.line.clear();
  }
  if (run.matches > 0) return;
  printMessage(`no match in ${count(run.scanned)} scanned records`);
  if (
    run.scanned === 0 &&
    options.last === undefined &&
    (request.from !== "earliest" || request.to !== undefined)
  )
    printMessage("the range is empty; --from must be before --to, and a plain number is an offset");
  if (run.hasLookup) printMessage("if the producer uses another partitioner, omit --partitioner");
}

/**
 * Orders the matches that several partitions have of one key, as a read of the key does. A match waits until
 * every other partition has shown its next match or its end, and only those partitions are searched meanwhile.
 */
class KeyOrder {
  readonly #waiting = new Map<number, Match[]>();
  readonly #rest = new Map<number, OffsetRange>();
  #path: KeyPath | undefined;
  #tag = "";

  /** Returns the matches to print, and the `ranges` of the next request. */
  add(found: readonly Match[], { next, keyPath }: SearchResponse, requested = "") {
    this.#path ??= keyPath;
    this.#tag = /@.*/.exec(next ?? "")?.[0] ?? this.#tag;
    for (const { partition } of parseRanges(requested)) this.#rest.delete(partition);
    for (const range of parseRanges(next ?? "")) this.#rest.set(range.partition, range);
    for (const match of found) this.#waiting.getOrInsert(match.partition, []).push(match);
    for (const partition of this.#rest.keys()) this.#waiting.getOrInsert(partition, []);
    const { records: matches, isUnordered } = mergeKeyRecords(
      this.#waiting,
      this.#path ?? { home: -1, moves: null, boundaries: null },
      (partition) => this.#rest.has(partition),
    );
    for (const [partition, { length }] of Map.groupBy(matches, (each) => each.partition))
      this.#waiting.get(partition)?.splice(0, length);
    const ranges = [...this.#rest.values()].filter(
      ({ partition }) => (this.#waiting.get(partition)?.length ?? 0) === 0,
    );
    return {
      matches,
      isUnordered,
      next: ranges.length === 0 ? null : formatRanges(ranges) + this.#tag,
    };
  }
}

class SearchRun {
  readonly line = new StatusLine();
  matches = 0;
  scanned = 0;
  hasLookup = false;
  #hasFailed = false;
  readonly #unordered = new Set<string>();
  readonly #target: ClusterTarget;
  readonly #address: string;
  readonly #max: number;
  readonly #print: Print;

  constructor(target: ClusterTarget, address: string, max: number, print: Print) {
    this.#target = target;
    this.#address = address;
    this.#max = max;
    this.#print = print;
  }

  /** Keeps its place in `json`, so that the next call continues from there. */
  async searchToEnd(topic: string, json: SearchRequest, isFirst: boolean): Promise<void> {
    const path = `/v1/topics/${encodeURIComponent(topic)}/search`;
    const order = json.key === undefined ? null : new KeyOrder();
    while (this.matches < this.#max) {
      json.limit = Math.min(pageSize, this.#max - this.matches);
      const page = await callApi<SearchResponse>(this.#target, this.#address, path, {
        method: "POST",
        json,
        isRepeatable: true,
        hasStatusLine: true,
      });
      if (isFirst && json.ranges === undefined && json.partitioner !== undefined)
        this.#reportLookup(topic, page);
      if (isFirst) this.#reportBlocked(topic, page);
      if (isFirst) this.#reportPartial(topic, page);
      const found = page.records.map(matchOf);
      const merged = order?.add(found, page, json.ranges);
      const { matches, next } = merged ?? { next: page.next, matches: found };
      if (merged?.isUnordered === true || page.unordered === true) this.#reportUnordered(topic);
      await this.#show(topic, matches.slice(0, this.#max - this.matches), page);
      if (page.end !== undefined) json.from = page.end;
      if (next === null) return void delete json.ranges;
      json.ranges = next;
    }
  }

  #reportLookup(topic: string, { lookup }: SearchResponse): void {
    if (lookup === undefined) return;
    const { partition, otherPartitions = [], partitioner } = lookup;
    const names = [partition, ...otherPartitions].map((each) => `${topic}/${each}`);
    this.hasLookup = true;
    this.line.clear();
    printMessage(
      `reading only ${names.join(", ")}, assuming the ${partitioner} partitioner (${partitioners[partitioner]})`,
    );
  }

  #reportBlocked(topic: string, { blocked }: SearchResponse): void {
    if (blocked === undefined) return;
    this.line.clear();
    printMessage(describeBlocked(topic));
  }

  #reportPartial(topic: string, { partial }: SearchResponse): void {
    if (partial !== true) return;
    this.line.clear();
    printMessage(
      `${topic} has lost its oldest records or is compacted, so the key's history may be incomplete`,
    );
  }

  #reportUnordered(topic: string): void {
    if (this.#unordered.has(topic)) return;
    this.#unordered.add(topic);
    this.line.clear();
    printMessage(
      `${topic} has the key in several partitions, and the order of those records is unknown; they are printed by timestamp`,
    );
  }

  async #show(topic: string, matches: readonly Match[], page: SearchResponse) {
    const { scanned, remaining, failed } = page;
    for (let start = 0, end = 1; start < matches.length; end += 1) {
      const { partition } = elementAt(matches, start);
      if (matches[end]?.partition === partition) continue;
      await this.line.printAbove(await this.#print(topic, partition, matches.slice(start, end)));
      start = end;
    }
    this.matches += matches.length;
    this.scanned += scanned;
    if (failed !== undefined && !this.#hasFailed) {
      this.#hasFailed = true;
      this.line.clear();
      printMessage(
        `skipping records that cannot be tested: ${escapeControls(failed.reason, true)}`,
      );
    }
    this.line.draw(
      `▏ ${count(this.matches)} found · ${count(this.scanned)} scanned · ${count(remaining)} left · ${topic}`,
    );
  }
}
