// Consumer group administration: listing, members, committed offsets and lag.

import { ErrorCode } from "../../base/error_code.ts";
import { checkReset } from "../arguments/admin_arguments.ts";
import { checkOptions, int32From, text } from "../arguments/arguments.ts";
import { commitOffsets } from "../group/group_offsets.ts";
import { check, tolerateRepeat } from "../network/responses.ts";
import { KafkaError, shareAcrossCopies } from "../errors.ts";
import { gapsOf, type Network, type TopicMetadata } from "../network/network.ts";
import { listOffsets, type PartitionId, type PartitionOffset, Time } from "../consumer/offsets.ts";
import {
  type CommittedOffset,
  type GroupDescription,
  type GroupLag,
  type GroupSummary,
} from "../../admin/admin.ts";
import * as admin from "../../admin/admin.ts";

/**
 * Some coordinators are unavailable, so the list of groups is incomplete.
 * @example
 * if (error instanceof IncompleteListError) return error.found;
 */
export class IncompleteListError extends KafkaError {
  /** The groups that the available coordinators returned. */
  readonly found: readonly GroupSummary[];

  constructor(found: readonly GroupSummary[], missing: number, partitions: number) {
    const message = `${missing} of ${partitions} partitions of ${offsetsTopic} have no available coordinator, so their groups are missing`;
    super(ErrorCode.COORDINATOR_NOT_AVAILABLE, "groups", message);
    this.found = found;
  }
}

shareAcrossCopies({ IncompleteListError });

/** The leader of each partition of this topic coordinates the groups stored in it. */
const offsetsTopic = "__consumer_offsets";

/**
 * Lists, describes, resets and deletes groups.
 * @example
 * const lags = await client.admin.groups.lag("billing");
 */
export class Groups {
  readonly #network: Network;

  constructor(network: Network) {
    this.#network = network;
  }

  /**
   * Lists the groups of all coordinators.
   * @throws IncompleteListError if a coordinator is unavailable.
   */
  async list(): Promise<readonly GroupSummary[]> {
    return (await this.#list()).found;
  }

  /** For the CLI: like `list` and `lags`, in fewer round trips. It leaves out the groups of redrives. @internal */
  async listWithLags(): Promise<readonly (GroupSummary & { readonly lag: number | null })[]> {
    // The groups' topics are not known yet, and looking them up later would take another round trip.
    const [{ found, byNode }, { topics }] = await Promise.all([
      this.#list(),
      this.#network.peekCluster(null),
    ]);
    const groups = admin.withoutRedriveGroups(found);
    const wanted = new Set(groups.map(({ group }) => group));
    const lags = await this.#lagsOf(wanted, async (_, id) => byNode.get(id) ?? [], topics);
    return groups.map((each) => ({ ...each, lag: admin.totalLag(lags.get(each.group) ?? []) }));
  }

  #list() {
    const network = this.#network;
    return network.withRetries(async () => {
      const listings = network.eachNode(async (node, id) => {
        // A node omits, without an error, the groups of a partition that it has yet to get or has just lost.
        // It runs the requests of a connection one after the other.
        const [before, response, after] = await Promise.all([
          network.partitionsAt(node, offsetsTopic),
          admin.listGroups(node),
          network.partitionsAt(node, offsetsTopic),
        ]);
        const hasLed = (partition: number): boolean =>
          before[partition]?.leader === id &&
          before[partition].leaderEpoch === after[partition]?.leaderEpoch;
        return { id, hasLed, ...response };
      });
      const [responses, { topics }] = await Promise.all([
        listings,
        network.peekCluster([offsetsTopic]),
      ]);
      const found = [
        ...new Map(
          responses.flatMap(({ groups }) => groups.map((each) => [each.group, each] as const)),
        ).values(),
      ].sort((a, b) => (a.group < b.group ? -1 : 1));
      const successful = responses.filter(({ errorCode }) => errorCode === ErrorCode.NONE);
      const partitions = topics.flatMap((topic) => topic.partitions);
      // The topic is hidden from a user who may not describe it.
      if (partitions.length === 0)
        for (const { errorCode } of responses) check(errorCode, "groups");
      const missing = partitions.filter(
        ({ leader, partition }) =>
          !successful.some(({ id, hasLed }) => id === leader && hasLed(partition)),
      );
      if (missing.length > 0)
        throw new IncompleteListError(found, missing.length, partitions.length);
      return { found, byNode: new Map(responses.map(({ id, groups }) => [id, groups])) };
    });
  }

  /** @throws KafkaError GROUP_ID_NOT_FOUND */
  describe(group: string): Promise<GroupDescription> {
    return this.#network.atCoordinator(group, (node) => admin.describeGroup(node, group));
  }

  /** The group need not exist. `admin.configure({ group }, changes)` changes them. */
  configs(group: string): Promise<readonly admin.ConfigEntry[]> {
    return this.#network.atController((node) => admin.describeConfigs(node, { group }));
  }

  /** Returns all committed offsets of the group, or the start offsets of a share group. */
  offsets(group: string): Promise<readonly CommittedOffset[]> {
    return this.#network.atCoordinator(group, (node) => admin.groupOffsets(node, group));
  }

  /**
   * Returns the lag of every partition that has a committed offset or is assigned to a member.
   * Deleted topics are omitted.
   */
  async lag(group: string): Promise<readonly GroupLag[]> {
    const progress = await this.#shareProgress(group);
    if (progress !== null) return admin.computeShareLag(progress, (all) => this.#endsOf(all));
    const [committed, assigned] = await Promise.all([this.offsets(group), this.#assigned(group)]);
    return admin.computeLag(committed, assigned, (all) => this.#endsOf(all));
  }

  /** Like `lag` for each of the groups, with a few requests for every hundred of them. */
  lags(groups: readonly string[]): Promise<ReadonlyMap<string, readonly GroupLag[]>> {
    return this.#lagsOf(new Set(groups), async (node) => (await admin.listGroups(node)).groups);
  }

  async #lagsOf(
    wanted: ReadonlySet<string>,
    groupsAt: (node: admin.Endpoint, id: number) => Promise<readonly GroupSummary[]>,
    topics?: readonly TopicMetadata[],
  ): Promise<ReadonlyMap<string, readonly GroupLag[]>> {
    const pending = await this.#network.eachNode(async (node, id) => {
      const own = (await groupsAt(node, id)).filter(({ group }) => wanted.has(group));
      return admin.listPendingLags(node, own);
    });
    const lags = await admin.computeLags(pending.flat(), (all) => this.#endsOf(all, topics));
    // This follows a coordinator that has moved, or throws the group's error.
    for (const group of wanted) if (!lags.has(group)) lags.set(group, await this.lag(group));
    return lags;
  }

  /** Like `lag`, with its age, trend and causes. For Apache Kafka, these are null or empty. */
  explainLag(group: GroupDescription): Promise<admin.LagReport> {
    for (const { id } of this.#network.nodes) this.#network.connectAhead(id);
    return admin.explainLag(this.#network, group, (all) => this.#endsOf(all));
  }

  /** Why a topic cannot take a share group's dead letters, or null if no reason is known. */
  findDeadLetterProblem(group: string, topic: string): Promise<string | null> {
    return this.#network.atCoordinator(group, (node) =>
      admin.findDeadLetterProblem(node, group, topic),
    );
  }

  #shareProgress(group: string): Promise<admin.ShareProgress | null> {
    return this.#network.atCoordinator(group, (node) => admin.describeShareProgress(node, group));
  }

  /** `known` is the metadata of the same operation, which spares a lookup if it has every topic. */
  async #endsOf(
    all: readonly PartitionId[],
    known: readonly TopicMetadata[] = [],
  ): Promise<admin.PartitionMap<admin.LogEnd>> {
    const names = new Set(all.map((each) => each.topic));
    let topics: readonly TopicMetadata[] = known.filter(({ name }) => names.has(name));
    if (topics.length < names.size) ({ topics } = await this.#network.cluster([...names]));
    const ends = new admin.PartitionMap<admin.LogEnd>();
    const online: (PartitionId & Pick<admin.LogEnd, "gaps">)[] = [];
    for (const topic of topics)
      for (const { partition, leader } of topic.partitions) {
        const gaps = gapsOf(topic, partition);
        ends.set({ topic: topic.name, partition }, { end: null, gaps });
        if (leader >= 0) online.push({ topic: topic.name, partition, gaps });
      }
    const found = await listOffsets(
      this.#network,
      online.map(({ topic, partition }) => ({ topic, partition, timestamp: Time.latest })),
    );
    for (const [index, each] of online.entries())
      ends.set(each, { end: found[index]?.offset ?? null, gaps: each.gaps });
    return ends;
  }

  /** Returns the partitions assigned to members; none if the group does not exist. */
  async #assigned(group: string): Promise<readonly PartitionId[]> {
    try {
      return (await this.describe(group)).members.flatMap(({ assigned }) => assigned);
    } catch (error) {
      if (error instanceof KafkaError && error.code === ErrorCode.GROUP_ID_NOT_FOUND) return [];
      throw error;
    }
  }

  /**
   * Moves an empty group or share group to a position, within the range of each partition. Where a queue
   * moves ahead, its finished jobs stay finished. `jobs` in the result counts the repeated and skipped ones.
   * @throws KafkaError UNKNOWN_MEMBER_ID, or NON_EMPTY_GROUP for a share group, if it has members or
   * running jobs.
   * @throws KafkaError POLICY_VIOLATION if a tracked queue could run canceled jobs, unless `runCanceled` is set.
   * @example
   * const plan = await client.admin.groups.reset("billing", { to: "-5m", dryRun: true });
   * await client.admin.groups.reset("billing", { to: plan.offsets });
   */
  async reset(group: string, request: admin.ResetRequest): Promise<admin.Reset> {
    checkReset(request);
    return admin.resetGroup(this.#host, group, request);
  }

  /**
   * Counts the dead letters of a queue that no redrive has sent back, and says where they are.
   * @example
   * const { topic, count } = await client.admin.groups.deadLetters("mails");
   */
  deadLetters(group: string): Promise<admin.PendingDeadLetters> {
    return admin.findDeadLetters(this.#host, group);
  }

  /** For the CLI: the count of `deadLetters`, in fewer round trips. @internal */
  countDeadLetters(group: string): ReturnType<typeof admin.countDeadLetters> {
    return admin.countDeadLetters(this.#network, group);
  }

  get #host(): admin.ResetHost {
    const network = this.#network;
    return {
      atCoordinator: (name, use) => network.atCoordinator(name, use),
      errorOf: (code, subject, message) => new KafkaError(code, subject, message),
      commit: (name, offsets) => this.commit(name, offsets),
      async partitionCount(topic) {
        network.invalidate(topic);
        return (await network.topic(topic)).partitions.length;
      },
      gapsOf: ({ topic, partition }) => gapsOf(network.cachedTopic(topic), partition),
      async offsetsAt(topic, partitions, timestamp) {
        const queries = partitions.map((partition) => ({ topic, partition, timestamp }));
        const found = await listOffsets(network, queries);
        const offsets: number[] = [];
        for (const [i, partition] of partitions.entries())
          offsets[partition] = found[i]?.offset ?? -1;
        return offsets;
      },
    };
  }

  /**
   * Commits exactly these offsets for an empty group or share group, as Kafka's alterConsumerGroupOffsets
   * does. Unlike `reset`, it does not check that the partitions have them.
   * @throws KafkaError UNKNOWN_MEMBER_ID, or NON_EMPTY_GROUP for a share group, if it has members.
   */
  async commit(group: string, offsets: readonly PartitionOffset[]): Promise<void> {
    if ((await this.#shareProgress(group)) !== null)
      return this.#network.atCoordinator(group, (node) =>
        admin.alterShareOffsets(node, group, offsets),
      );
    return commitOffsets(this.#network, group, offsets, { id: "", epoch: -1 });
  }

  /**
   * Deletes the offsets of a topic or of one partition, and returns them.
   * @throws KafkaError GROUP_SUBSCRIBED_TO_TOPIC
   */
  deleteOffsets(
    group: string,
    selection: { readonly topic: string; readonly partition?: number },
  ): Promise<readonly CommittedOffset[]> {
    checkOptions("deleteOffsets", selection, { topic: text, partition: int32From(0) }, ["topic"]);
    return this.#network.atCoordinator(group, (node) =>
      admin.deleteOffsets(node, group, selection),
    );
  }

  /**
   * Ends the wait of a queue's jobs that are in backoff, in one topic or in all, and returns their number.
   * @throws KafkaError GROUP_ID_NOT_FOUND, or INVALID_REQUEST for a consumer group.
   */
  retry(group: string, selection: { readonly topic?: string | undefined } = {}): Promise<number> {
    checkOptions("retry", selection, { topic: text });
    return this.#network.atCoordinator(group, (node) =>
      admin.retryJobs(node, group, selection.topic),
    );
  }

  /**
   * Stops the delivery of a queue's jobs. Running jobs finish, and new ones can still be sent.
   * @throws KafkaError GROUP_ID_NOT_FOUND, or INVALID_REQUEST for a consumer group.
   */
  pause(group: string): Promise<void> {
    return this.#network.atCoordinator(group, (node) => admin.setPaused(node, group, true));
  }

  /** Ends a `pause`. */
  resume(group: string): Promise<void> {
    return this.#network.atCoordinator(group, (node) => admin.setPaused(node, group, false));
  }

  /**
   * What `delete`, or `deleteOffsets` for the topic, would do to a queue that is used again afterward.
   * Returns null for a consumer group.
   */
  previewDeletion(
    group: string,
    selection: { readonly topic?: string | undefined } = {},
  ): Promise<admin.JobEffect | null> {
    checkOptions("previewDeletion", selection, { topic: text });
    return this.#network.atCoordinator(group, (node) =>
      admin.previewQueueDeletion(node, group, selection.topic),
    );
  }

  /**
   * Deletes an empty group and its offsets.
   * @throws KafkaError NON_EMPTY_GROUP if it has members or running jobs.
   */
  async delete(group: string): Promise<void> {
    const request = (node: admin.Endpoint) => admin.deleteGroup(node, group);
    await this.#network.atCoordinator(
      group,
      tolerateRepeat(request, ErrorCode.GROUP_ID_NOT_FOUND, () => {}),
    );
  }
}
