// What a read of one key adds to any other read over HTTP and RPC: where the key's last records start,
// whether its history is complete and in order, and its version (ADR 280).

import { parseStartPosition } from "../../admin/admin.ts";
import { viewOf } from "../../base/arrays.ts";
import { readGenerationOf } from "../../contracts/operations/key_boundaries.ts";
import { needsOldest, needsSuperseded } from "../../contracts/operations/key_history.ts";
import {
  formatVersion,
  keyIndexConfig,
  partialVersionSuffix,
  unorderedVersionSuffix,
} from "../../contracts/operations/keys.ts";
import type { Topic } from "../../core/metadata/metadata.ts";
import { httpRecordsMax, keyScanMax } from "../../limits/limits.ts";
import { type Page, recordsOf } from "../../record_codec/record_codec.ts";
import { isErasureBatch } from "../../wire/erasure_markers.ts";
import { partitionOfKey } from "../../wire/murmur2.ts";
import { digestOfKey } from "../../wire/record_keys.ts";
import { pathOf } from "./key_order.ts";
import { Poll } from "./poll.ts";
import { type Positions, positionsFrom, type Selection } from "./positions.ts";
import { Problem } from "./problems.ts";
import type { Session } from "./session.ts";

type KeySelection = Selection & { readonly key: Uint8Array };

/** Which histories the reader has accepted, so that it gets a version that a write accepts. */
interface Accepted {
  readonly acceptPartial?: boolean | undefined;
  readonly acceptUnordered?: boolean | undefined;
}

interface Started {
  readonly topic: Topic;
  /** Has offset 0 for each partition whose deleted records matter. */
  readonly origin: Positions;
  /** The partitions whose compaction matters. */
  readonly compactable: readonly number[];
  readonly generation: number;
}

type Found = { readonly partition: number; readonly offset: number }[];

const fetchBytes = 1024 * 1024;
/** A search for the last records cannot be continued, so it may take as long as this many pages. */
const scanPagesMax = 16;

/** Returns N for the position `last:N`, and null for any other. */
export function lastCountOf(position: string): number | null {
  const at = parseStartPosition(position, 1);
  return typeof at === "object" && at !== null && "last" in at ? at.last : null;
}

export class KeyRead {
  readonly #session: Session;
  readonly #selection: KeySelection;
  readonly #accepted: Accepted;
  /** Null until `start`. */
  #started: Started | null = null;
  #isUnordered = false;
  /** The partitions whose leader has reported a log start, which this node's metadata may not have yet. */
  #trimmed: readonly number[] = [];
  /** The partitions in which the read has met an erasure marker. What they lost before it is erased anyway. */
  readonly #erased = new Set<number>();

  constructor(session: Session, selection: KeySelection, accepted: Accepted) {
    this.#session = session;
    this.#selection = selection;
    this.#accepted = accepted;
  }

  /** Like `positionsFrom`, but `last:10` means the last ten records of the key. */
  async start(topic: Topic, from: string): Promise<Positions> {
    const generation = readGenerationOf(topic.isKeyed, topic.configs.keyBoundaries);
    const last = lastCountOf(from);
    const first = last === null ? from : "earliest";
    const starts = await positionsFrom(this.#session, topic, this.#selection, first);
    const { positions, found } =
      last === null ? { positions: starts, found: [] } : await this.#findLast(topic, starts, last);
    const wanted = last ?? Infinity;
    const path = pathOf(topic, this.#selection.key);
    const needed = [...starts].filter(([each]) => needsOldest(each, path, wanted, found));
    this.#started = {
      topic,
      origin: new Map(needed.map(([partition]) => [partition, 0])),
      compactable: needsSuperseded(wanted) ? [...starts.keys()] : [],
      generation,
    };
    const seen = first === "earliest" ? needed.filter(([, start]) => start > 0) : [];
    this.#trimmed = seen.map(([partition]) => partition);
    return positions;
  }

  /** Call with each page of the read, before `isUnordered` and `versionAt`. */
  onPage({ isUnordered, parts }: Page): void {
    for (const { partition, batch } of parts)
      if (isErasureBatch(viewOf(batch), 0)) this.#erased.add(partition);
    this.#isUnordered ||= isUnordered;
  }

  /** Whether the read has met records whose order is unknown. */
  get isUnordered(): boolean {
    return this.#isUnordered;
  }

  /**
   * Whether the topic has lost records that the key may have had. A page cannot tell where its reader
   * began, so this holds for every position.
   */
  get isPartial(): boolean {
    const started = this.#started;
    if (started === null) return false;
    const matters = (partition: number) => !this.#erased.has(partition);
    const { gateway } = this.#session;
    const { topic, origin, compactable } = started;
    return (
      this.#trimmed.some(matters) ||
      gateway.isTrimmed(topic, new Map([...origin].filter(([partition]) => matters(partition)))) ||
      gateway.isCompacted(topic, compactable.filter(matters))
    );
  }

  /**
   * The version of a reader at these positions. Every read has one, or a generated client would leave out
   * `ifVersion`. The write then fails if the topic is not keyed.
   */
  versionAt(positions: ReadonlyMap<number, number>): string | undefined {
    if (this.#started === null) return undefined;
    const { topic, generation } = this.#started;
    const { key } = this.#selection;
    const partition = partitionOfKey(key, topic.slots.length);
    const version = formatVersion({
      topicId: topic.id,
      partition,
      keyDigest: digestOfKey(key),
      leaderEpoch: this.#session.gateway.leaderEpochOf(topic, partition),
      position: positions.get(partition) ?? 0,
      generation,
    });
    const { acceptPartial, acceptUnordered } = this.#accepted;
    if (this.isPartial && !acceptPartial) return version + partialVersionSuffix;
    return this.#isUnordered && !acceptUnordered ? version + unorderedVersionSuffix : version;
  }

  /** Returns where the key's last `wanted` records start, and those that there are. */
  async #findLast(
    topic: Topic,
    starts: Positions,
    wanted: number,
    keyLast = wanted,
  ): Promise<{ positions: Positions; found: Found }> {
    const { key, isolation } = this.#selection;
    const poll = new Poll(this.#session, topic, new Map(starts), fetchBytes, true, isolation, key);
    poll.keyLast = starts.size === 1 ? keyLast : 0;
    const deadline = performance.now() + scanPagesMax * keyScanMax.ms;
    let found: Found = [];
    try {
      while (!poll.isAtEnd) {
        if (performance.now() > deadline || poll.scannedBytes > scanPagesMax * keyScanMax.bytes)
          throw new Problem(
            "too-expensive",
            `"${topic.name}" is too large to scan for the last records of a key. Set its config ${keyIndexConfig}=true, or read the key from "earliest" or from a time.`,
          );
        const page = await poll.readOnce(httpRecordsMax, 0);
        this.onPage(page);
        for (const [partition, { offset, erased }] of recordsOf(page)) {
          if (erased) found = found.filter((each) => each.partition !== partition);
          if (offset >= poll.keyStart) found.push({ partition, offset });
        }
        found = found.slice(Math.max(0, found.length - wanted));
      }
    } finally {
      poll.stop();
    }
    // Some of the index's last entries were of aborted or compacted records.
    if (poll.keyStart > 0 && found.length < wanted && this.#erased.size === 0)
      return this.#findLast(topic, starts, wanted, 16 * keyLast);
    const firsts = new Map(found.toReversed().map(({ partition, offset }) => [partition, offset]));
    const positions: Positions = new Map(
      poll.positions.entries().map(([partition, end]) => [partition, firsts.get(partition) ?? end]),
    );
    return { positions, found };
  }
}
