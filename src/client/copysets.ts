// Where the records of partitions lie, for a consumer that reads each of them from a node that has it.
// Where copies change along the log, the leader would have to fetch them from those nodes itself.
//
// What is known here may be old: a node that lacks a record finds it elsewhere, and one that another
// node leads by now refuses. `forget` then asks again. A node that fails is left out for a while; where
// none is left, or the cluster does not tell (Apache Kafka), the leader is asked.

import { blockOf, memberAt, type PlacedRows, rowOf, type Rows, rowsOf } from "../base/copyset.ts";
import { ErrorCode } from "../base/error_code.ts";
import { none } from "../base/ids.ts";
import type { ResponseOf } from "../../proto/schema.ts";
import { apis } from "../wire/apis.ts";
import type { Network, TopicMetadata } from "./network.ts";
import type { PartitionId } from "./offsets.ts";

/** Whom to ask for records. */
export interface Source {
  readonly node: number;
  /** The leader's epoch, which another node wants to be told; -1 = this is the leader. */
  readonly epoch: number;
}

interface Range extends PlacedRows {
  readonly start: number;
}

interface Known {
  readonly epoch: number;
  /** By rising start. */
  readonly ranges: readonly Range[];
}

const awayMs = 2000;
/** An answer has a limit, and tells of each partition where its copies were before. */
const partitionsAtOnce = 50_000;

/**
 * The rows that partitions are written to, by the names of their topics. Apache Kafka does not tell: there
 * a partition has one, its replicas.
 */
export async function tablesOf(
  network: Network,
  topics: readonly TopicMetadata[],
): Promise<ReadonlyMap<string, readonly (Rows | undefined)[]>> {
  const found = new Map<string, readonly (Rows | undefined)[]>();
  let names: string[] = [];
  let partitions = 0;
  for (const [i, topic] of topics.entries()) {
    names.push(topic.name);
    partitions += topic.partitions.length;
    const next = topics[i + 1]?.partitions.length ?? partitionsAtOnce;
    if (partitions + next < partitionsAtOnce) continue;
    for (const [name, tables] of await askTables(network, names)) found.set(name, tables);
    names = [];
    partitions = 0;
  }
  return found;
}

function askTables(
  network: Network,
  topics: readonly string[],
): Promise<ReadonlyMap<string, readonly (Rows | undefined)[]>> {
  return network.patiently(async () => {
    const connection = await network.any();
    if (!connection.speaks(apis.DescribeCopysets)) return new Map();
    const version = connection.versionOf(apis.DescribeCopysets);
    const answer = await connection.request(apis.DescribeCopysets, version, { topics });
    const tables = answer.tables.map(tableOf);
    return new Map(
      answer.topics.map(({ name, partitions }) => [
        name,
        partitions.map(({ ranges }) => tables[ranges.at(-1)?.table ?? -1]),
      ]),
    );
  });
}

type TableAnswer = ResponseOf<typeof apis.DescribeCopysets>["tables"][number];

function tableOf({ width, members }: TableAnswer): Rows {
  return { width, members: Int32Array.from(members) };
}

export class Copysets {
  readonly #network: Network;
  readonly #rack: string | null;
  /** Consumers spread over the members of a row. */
  readonly #turn = Math.floor(Math.random() * 1000);
  readonly #topics = new Map<string, Promise<readonly Known[]>>();
  readonly #awayUntil = new Map<number, number>();

  constructor(network: Network, rack: string | null) {
    this.#network = network;
    this.#rack = rack;
  }

  forget(topic: string): void {
    this.#topics.delete(topic);
  }

  /** The node did not answer, or could not. */
  avoid(node: number): void {
    this.#awayUntil.set(node, performance.now() + awayMs);
  }

  /** True: the partition has gone on in an epoch that is not known here. */
  async isOld({ topic, partition }: PartitionId, epoch: number): Promise<boolean> {
    const known = (await this.#known(topic))[partition];
    return known !== undefined && known.epoch < epoch;
  }

  async sourceOf(id: PartitionId, position: number, leader: number): Promise<Source> {
    const known = (await this.#known(id.topic))[id.partition];
    const range = known?.ranges.findLast(({ start }) => start <= position);
    const node = range === undefined ? leader : this.#pick(range, position, leader);
    return { node, epoch: node === leader ? none : (known?.epoch ?? none) };
  }

  #pick(range: Range, position: number, leader: number): number {
    const { table, shift } = range;
    const row = rowOf(range, position);
    const now = performance.now();
    const members = Array.from({ length: table.width }, (_, at) => memberAt(table, row, at));
    const there = this.#network.nodes.filter(
      ({ id }) => members.some((each) => each === id) && (this.#awayUntil.get(id) ?? 0) <= now,
    );
    const near = there.filter(({ rack }) => this.#rack !== null && rack === this.#rack);
    if (near.some(({ id }) => id === leader)) return leader;
    // One row for all records: the leader has them, and the newest first.
    const isWhole = rowsOf(table) === 1 && members.some((each) => each === leader);
    if (isWhole && near.length === 0) return leader;
    const equals = near.length > 0 ? near : there.filter(({ id }) => id !== leader);
    return equals[(blockOf(shift, position) + this.#turn) % equals.length]?.id ?? leader;
  }

  #known(topic: string): Promise<readonly Known[]> {
    let known = this.#topics.get(topic);
    if (known === undefined) {
      known = this.#ask(topic);
      this.#topics.set(topic, known);
      known.catch(() => this.#topics.delete(topic));
    }
    return known;
  }

  async #ask(topic: string): Promise<readonly Known[]> {
    const connection = await this.#network.any();
    if (!connection.speaks(apis.DescribeCopysets)) return [];
    const version = connection.versionOf(apis.DescribeCopysets);
    const answer = await connection.request(apis.DescribeCopysets, version, { topics: [topic] });
    const [found] = answer.topics;
    // A node that has not heard of a new topic yet: the next question may find one that has.
    if (found?.errorCode !== ErrorCode.NONE) this.#topics.delete(topic);
    const tables = answer.tables.map(tableOf);
    return (found?.partitions ?? []).map(({ leaderEpoch, ranges }) => ({
      epoch: leaderEpoch,
      ranges: ranges.flatMap(({ startOffset: start, table: number, salt, shift }) => {
        const table = tables[number];
        return table === undefined ? [] : [{ start, table, salt, shift }];
      }),
    }));
  }
}
