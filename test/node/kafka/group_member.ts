// A classic group member built on raw requests. It rejoins on each rebalance, consumes its
// partitions from their committed offsets, and records every error code.

import { code, fetchPartition } from "../../harness/kafka/apis.ts";
import { readBatches } from "../../harness/kafka/batch.ts";
import { Connection } from "../../harness/kafka/connection.ts";
import {
  heartbeat,
  joinGroup,
  leaveGroup,
  offsetCommit,
  offsetFetch,
  syncGroup,
} from "../../harness/kafka/groups.ts";

/** The offsets [start, end) that a member fetched and successfully committed. */
export interface ConsumedRange {
  readonly partition: number;
  readonly start: number;
  readonly end: number;
}

export interface MemberOptions {
  readonly address: string;
  readonly group: string;
  readonly topic: string;
  readonly partitions: number;
}

export class GroupMember {
  readonly #options: MemberOptions;
  readonly #connection: Connection;
  #memberId = "";
  #isStopping = false;
  readonly #loop: Promise<void>;
  generation = -1;
  assigned: readonly number[] = [];
  readonly consumedRanges: ConsumedRange[] = [];
  /** The API name and error code of every failed response. */
  readonly errors: string[] = [];

  private constructor(options: MemberOptions, connection: Connection) {
    this.#options = options;
    this.#connection = connection;
    this.#loop = this.#run();
  }

  static async start(options: MemberOptions): Promise<GroupMember> {
    return new GroupMember(options, await Connection.open(options.address));
  }

  async leave(): Promise<void> {
    this.#isStopping = true;
    await this.#loop;
    await leaveGroup(this.#connection, this.#options.group, this.#memberId);
    this.#connection.close();
  }

  #recordError(api: string, error: number): number {
    if (error !== code.none) this.errors.push(`${api} ${error}`);
    return error;
  }

  async #run(): Promise<void> {
    while (!this.#isStopping) {
      if (await this.#join()) {
        while (!this.#isStopping && (await this.#heartbeat())) await this.#consume();
      }
    }
  }

  async #join(): Promise<boolean> {
    this.assigned = [];
    const { group, topic, partitions } = this.#options;
    const join = await joinGroup(this.#connection, group, {
      memberId: this.#memberId,
      topics: [topic],
    });
    if (this.#recordError("JoinGroup", join.error) !== code.none) return false;
    this.#memberId = join.memberId;
    const assignments = new Map<string, Uint8Array>();
    for (const [index, { id }] of join.members.entries()) {
      const assignment = Array.from({ length: partitions }, (_, each) => each).filter(
        (each) => each % join.members.length === index,
      );
      assignments.set(id, Uint8Array.from(assignment));
    }
    const { generation } = join;
    const sync = await syncGroup(this.#connection, group, generation, this.#memberId, assignments);
    if (this.#recordError("SyncGroup", sync.error) !== code.none) return false;
    this.generation = generation;
    this.assigned = [...(sync.assignment ?? [])];
    return true;
  }

  async #heartbeat(): Promise<boolean> {
    const { group } = this.#options;
    const error = await heartbeat(this.#connection, group, this.generation, this.#memberId);
    return this.#recordError("Heartbeat", error) === code.none;
  }

  /** Fetches and commits one batch from each assigned partition. */
  async #consume(): Promise<void> {
    const { group, topic } = this.#options;
    if (this.assigned.length === 0) return;
    const { commits } = await offsetFetch(this.#connection, group, topic, this.assigned);
    for (const { partition, offset } of commits) {
      const start = Math.max(0, offset);
      const response = await fetchPartition(this.#connection, topic, partition, start, {
        partitionMaxBytes: 1, // one batch
      });
      const end = (readBatches(response.bytes)[0]?.lastOffset ?? start - 1) + 1;
      if (end === start) continue;
      const committer = { group, generation: this.generation, memberId: this.#memberId };
      const commit = { partition, offset: end, metadata: "" };
      const codes = await offsetCommit(this.#connection, committer, topic, [commit]);
      const error = this.#recordError("OffsetCommit", codes.get(partition) ?? code.none);
      if (error === code.none) this.consumedRanges.push({ partition, start, end });
    }
  }
}
