// A cache of copysets, which lets the consumer fetch each record from a replica that stores it.
// Otherwise the leader would have to proxy those reads.
//
// The cache may be stale. A node that lacks a record reads it from another replica, and a stale
// leader epoch is rejected, after which the consumer calls `load`. A failing node is avoided
// for a while. The leader is the fallback, and the only choice against Apache Kafka.

import {
  blockOf,
  memberAt,
  type CopysetLayout,
  copysetIndex,
  type CopysetList,
  copysetCount,
} from "../../contracts/log/copyset.ts";
import { none } from "../../base/ids.ts";
import type { ResponseOf } from "../../../proto/schema.ts";
import { apis } from "../../wire/apis.ts";
import { isTransient } from "../errors.ts";
import type { Network, TopicMetadata } from "../network/network.ts";
import type { PartitionId } from "./offsets.ts";

/** The node to fetch from. */
export interface Source {
  readonly node: number;
  /** The leader epoch to send to a follower; -1 if the node is the leader. */
  readonly epoch: number;
}

interface Range extends CopysetLayout {
  readonly start: number;
}

interface PartitionCopysets {
  readonly epoch: number;
  /** Sorted by start offset. */
  readonly ranges: readonly Range[];
}

const avoidMs = 2000;
/** Keeps a response, which includes each partition's past copysets, below the size limit. */
const partitionsPerRequest = 50_000;

/**
 * Returns the current copyset table of each partition, by topic name. Empty for Apache Kafka, where
 * a partition's only copyset is its replica list.
 */
export async function tablesOf(
  network: Network,
  topics: readonly TopicMetadata[],
): Promise<ReadonlyMap<string, readonly (CopysetList | undefined)[]>> {
  const found = new Map<string, readonly (CopysetList | undefined)[]>();
  let names: string[] = [];
  let partitions = 0;
  for (const [i, topic] of topics.entries()) {
    names.push(topic.name);
    partitions += topic.partitions.length;
    const next = topics[i + 1]?.partitions.length ?? partitionsPerRequest;
    if (partitions + next < partitionsPerRequest) continue;
    for (const [name, tables] of await requestTables(network, names)) found.set(name, tables);
    names = [];
    partitions = 0;
  }
  return found;
}

function requestTables(
  network: Network,
  topics: readonly string[],
): Promise<ReadonlyMap<string, readonly (CopysetList | undefined)[]>> {
  return network.withRetries(async () => {
    const connection = await network.any();
    if (!connection.supports(apis.DescribeCopysets)) return new Map();
    const response = await connection.call("DescribeCopysets", { topics });
    const tables = response.tables.map(tableOf);
    return new Map(
      response.topics.map(({ name, partitions }) => [
        name,
        partitions.map(({ ranges }) => tables[ranges.at(-1)?.table ?? -1]),
      ]),
    );
  });
}

type TableResponse = ResponseOf<typeof apis.DescribeCopysets>["tables"][number];

function tableOf({ width, members }: TableResponse): CopysetList {
  return { width, members: Int32Array.from(members) };
}

export class Copysets {
  readonly #network: Network;
  readonly #rack: string | null;
  /** Spreads consumers over the members of a copyset. */
  readonly #rotation = Math.floor(Math.random() * 1000);
  readonly #topics = new Map<string, readonly PartitionCopysets[]>();
  readonly #avoidUntil = new Map<number, number>();
  #isSupported = true;

  constructor(network: Network, rack: string | null) {
    this.#network = network;
    this.#rack = rack;
  }

  /** Stops choosing a node for a while after it has failed. */
  avoid(node: number): void {
    this.#avoidUntil.set(node, performance.now() + avoidMs);
  }

  /** True if the partition has reached a newer epoch than the cached one. */
  isStale({ topic, partition }: PartitionId, epoch: number): boolean {
    return this.#isSupported && (this.#topics.get(topic)?.[partition]?.epoch ?? none) < epoch;
  }

  sourceOf(id: PartitionId, position: number, leader: number): Source {
    const cached = this.#topics.get(id.topic)?.[id.partition];
    const range = cached?.ranges.findLast(({ start }) => start <= position);
    const node = range === undefined ? leader : this.#pick(range, position, leader);
    return { node, epoch: node === leader ? none : (cached?.epoch ?? none) };
  }

  #pick(range: Range, position: number, leader: number): number {
    const { table, shift } = range;
    const copyset = copysetIndex(range, position);
    const now = performance.now();
    const members = Array.from({ length: table.width }, (_, at) => memberAt(table, copyset, at));
    const available = this.#network.nodes.filter(
      ({ id }) => members.some((each) => each === id) && (this.#avoidUntil.get(id) ?? 0) <= now,
    );
    const inRack = available.filter(({ rack }) => this.#rack !== null && rack === this.#rack);
    if (inRack.some(({ id }) => id === leader)) return leader;
    // With a single copyset the leader has every record, and has new ones first.
    const leaderHasAll = copysetCount(table) === 1 && members.some((each) => each === leader);
    if (leaderHasAll && inRack.length === 0) return leader;
    const candidates = inRack.length > 0 ? inRack : available.filter(({ id }) => id !== leader);
    return (
      candidates[(blockOf(shift, position) + this.#rotation) % candidates.length]?.id ?? leader
    );
  }

  /** Replaces the topic's copysets. If the node is unreachable, the leaders serve the reads. */
  async load(topic: string): Promise<void> {
    try {
      this.#topics.set(topic, await this.#describe(topic));
    } catch (error) {
      if (!isTransient(error)) throw error;
      this.#topics.delete(topic);
    }
  }

  async #describe(topic: string): Promise<readonly PartitionCopysets[]> {
    const connection = await this.#network.any();
    this.#isSupported = connection.supports(apis.DescribeCopysets);
    if (!this.#isSupported) return [];
    const response = await connection.call("DescribeCopysets", { topics: [topic] });
    const [found] = response.topics;
    const tables = response.tables.map(tableOf);
    return (found?.partitions ?? []).map(({ leaderEpoch, ranges }) => ({
      epoch: leaderEpoch,
      ranges: ranges.flatMap(({ startOffset: start, table: number, salt, shift }) => {
        const table = tables[number];
        return table === undefined ? [] : [{ start, table, salt, shift }];
      }),
    }));
  }
}
