// Where a member of a consumer group starts in the partitions that it is assigned (ADR 205).
//
// `latest` and `{ last }` refer to the moment at which the group begins a topic. The first member
// therefore commits a start for every partition, also for those of other members. A partition that
// has no offset after that is younger than the group, and is read from its first record.

import { fetchCommitsWithEpochs } from "../../admin/admin.ts";
import { elementAt } from "../../base/arrays.ts";
import { ErrorCode } from "../../base/error_code.ts";
import type { TopicId } from "../../base/ids.ts";
import type { Isolation } from "../../wire/markers.ts";
import { isFenced, type Membership } from "./client_membership.ts";
import type { StartAt } from "../consumer/consumer_options.ts";
import { KafkaError } from "../errors.ts";
import { commitOffsets } from "./group_offsets.ts";
import { gapsOf, type Network, type TopicMetadata } from "../network/network.ts";
import { keyOf, listOffsets, type PartitionId, Time } from "../consumer/offsets.ts";
import { shiftOffset } from "../../contracts/operations/offset_gaps.ts";

type Member = Pick<Membership, "id" | "epoch">;

export class GroupStart {
  readonly #network: Network;
  readonly #group: string;
  readonly #topics: readonly string[];
  readonly #from: StartAt;
  readonly #isolation: Isolation;
  /** How many existing records of each partition a new group reads. Null if `from` is absolute. */
  readonly #lastCount: number | null;
  /** The topics as they were when the member started. Null if the cluster was unreachable. */
  readonly #existing: Promise<readonly TopicMetadata[] | null>;

  constructor(
    network: Network,
    group: string,
    topics: readonly string[],
    from: StartAt,
    isolation: Isolation,
  ) {
    this.#network = network;
    this.#group = group;
    this.#topics = topics;
    this.#from = from;
    this.#isolation = isolation;
    if (typeof from === "object") this.#lastCount = "last" in from ? from.last : null;
    else this.#lastCount = from === "latest" ? 0 : null;
    // The heartbeats report an unreachable cluster.
    this.#existing =
      this.#lastCount === null ? Promise.resolve([]) : this.#listTopics(0).catch(() => null);
  }

  /**
   * Returns each partition with its committed offset and metadata, or else with where the group starts.
   * @throws KafkaError or UnreachableError. Call it again after a transient one.
   */
  async assignmentsOf<P extends PartitionId & { readonly topicId: TopicId }>(
    partitions: readonly P[],
    member: Member,
  ): Promise<(P & { readonly from: StartAt; readonly metadata: string })[]> {
    let offsets = await this.#fetchOffsets(partitions);
    const unset = partitions.filter((each) => !offsets.has(keyOf(each)));
    if (this.#lastCount !== null && unset.length > 0) {
      for (const topic of (await this.#existing) ?? (await this.#listTopics())) {
        const topicId = unset.find((each) => each.topicId === topic.topicId)?.topicId;
        if (topicId !== undefined)
          await this.#begin({ ...topic, topicId }, this.#lastCount, member);
      }
      offsets = await this.#fetchOffsets(partitions);
    }
    const from = this.#lastCount === null ? this.#from : "earliest";
    return partitions.map((each) => {
      const committed = offsets.get(keyOf(each));
      return { ...each, from: committed ?? from, metadata: committed?.metadata ?? "" };
    });
  }

  async #listTopics(retryMs?: number): Promise<readonly TopicMetadata[]> {
    return (await this.#network.cluster(this.#topics, undefined, retryMs)).topics;
  }

  async #fetchOffsets(partitions: readonly PartitionId[]) {
    const committed = await this.#network.atCoordinator(this.#group, (node) =>
      fetchCommitsWithEpochs(node, this.#group, partitions, true),
    );
    return new Map(
      committed
        .filter(({ offset }) => offset >= 0)
        .map(({ leaderEpoch, ...each }) => [
          keyOf(each),
          { ...each, ...(leaderEpoch >= 0 && { leaderEpoch }) },
        ]),
    );
  }

  /** Pyralog ignores the commit if another member was faster. Kafka has only the check here. */
  async #begin(
    topic: TopicMetadata & { readonly topicId: TopicId },
    lastCount: number,
    member: Member,
  ): Promise<void> {
    const all = topic.partitions.map((_, partition) => ({ topic: topic.name, partition }));
    if ((await this.#fetchOffsets(all)).size > 0) return;
    const list = (timestamp: number) =>
      listOffsets(
        this.#network,
        all.map((each) => ({ ...each, timestamp })),
        this.#isolation,
      );
    const [starts, ends] = await Promise.all([list(Time.earliest), list(Time.latest)]);
    const offsets = all.map((each, at) => ({
      ...each,
      offset: Math.max(
        elementAt(starts, at).offset,
        shiftOffset(gapsOf(topic, at), elementAt(ends, at).offset, -lastCount),
      ),
    }));
    const topicIds = new Map([[topic.name, topic.topicId]]);
    try {
      await commitOffsets(this.#network, this.#group, offsets, member, topicIds, { isStart: true });
    } catch (error) {
      if (!(error instanceof KafkaError && isFenced(error.code))) throw error;
      const reason = "the group rebalanced while this member committed its start";
      throw new KafkaError(ErrorCode.COORDINATOR_NOT_AVAILABLE, `group ${this.#group}`, reason);
    }
  }
}
