// A member of a share group (KIP-932). It sends heartbeats, and says which partitions to fetch from.

import { describeConfigs, useQueue } from "../../admin/admin.ts";
import { ErrorCode } from "../../base/error_code.ts";
import type { TopicId } from "../../base/ids.ts";
import { QueueConfig } from "../../contracts/log/share.ts";
import { extensionsLevel } from "../../contracts/operations/features.ts";
import { apis } from "../../wire/apis.ts";
import { isUnknownTopic, KafkaError, UsageError } from "../errors.ts";
import type { Connection } from "../network/connection.ts";
import type { Network } from "../network/network.ts";
import type { PartitionId } from "../consumer/offsets.ts";
import { check } from "../network/responses.ts";
import { heartbeatRetryMs, type RetryPolicy } from "../consumer/retry_policy.ts";
import { msUntilBeat } from "./beat.ts";

export interface SharedPartition extends PartitionId {
  readonly topicId: TopicId;
}

export interface OfferedPartition extends SharedPartition {
  readonly isAssigned: boolean;
}

const fencingErrors: ReadonlySet<number> = new Set([
  ErrorCode.UNKNOWN_MEMBER_ID,
  ErrorCode.FENCED_MEMBER_EPOCH,
  ErrorCode.GROUP_ID_NOT_FOUND,
]);

export class ShareMembership {
  readonly member: { readonly groupId: string; readonly memberId: string };
  /** From the last heartbeat. It changes when a node fails or returns, and is 0 if the coordinator has none. */
  nodesDigest = 0;
  readonly #network: Network;
  readonly #topics: readonly string[];
  readonly #retries: RetryPolicy;
  readonly #allowsExpiry: boolean;
  #epoch = 0;
  /** The last heartbeat had a response, so the coordinator and the member agree. */
  #isInSync = false;
  #assignment: readonly { readonly topicId: TopicId; readonly partitions: readonly number[] }[] =
    [];
  #isLeaving = false;
  #wake = (): void => undefined;

  constructor(
    network: Network,
    group: string,
    topics: readonly string[],
    retries: RetryPolicy,
    allowsExpiry: boolean,
  ) {
    this.#allowsExpiry = allowsExpiry;
    this.member = { groupId: group, memberId: crypto.randomUUID() };
    this.#network = network;
    this.#topics = topics;
    this.#retries = retries;
  }

  /** All partitions of the assigned topics, by their last known leader, or -1 if they have none. */
  get partitionsByLeader(): ReadonlyMap<number, readonly OfferedPartition[]> {
    const topics = this.#topics.map((name) => this.#network.cachedTopic(name));
    const all = this.#assignment.flatMap(({ topicId, partitions: assigned }) => {
      const topic = topics.find((each) => each?.topicId === topicId);
      const known = topic?.partitions ?? [];
      const own = new Set(assigned);
      return [...new Set([...known.keys(), ...own])].map((partition) => {
        return {
          topic: topic?.name ?? "",
          topicId,
          partition,
          isAssigned: own.has(partition),
          leader: known[partition]?.leader ?? -1,
        };
      });
    });
    return Map.groupBy(all, ({ leader }) => leader);
  }

  /** Resolves once the member has left. Calls `onChange` whenever the partitions may have changed. */
  async run(onChange: () => void): Promise<void> {
    void this.#retries.reportMissing(this.#topics);
    let reported: readonly unknown[] = [];
    while (!this.#isLeaving) {
      const response = await this.#retries.run(async () =>
        this.#isLeaving ? null : this.#heartbeat(this.#epoch),
      );
      if (response === null) break;
      this.#epoch = response.errorCode === ErrorCode.NONE ? response.memberEpoch : 0;
      if (this.#epoch === 0 || this.#isLeaving) continue;
      const assignment = response.assignment?.topicPartitions ?? this.#assignment;
      const known = new Set(this.#assignment.map(({ topicId }) => topicId));
      if (assignment.some(({ topicId }) => !known.has(topicId))) await this.#useQueues();
      if (this.#isLeaving) break;
      this.#assignment = assignment;
      if (this.nodesDigest !== 0 && response.nodesDigest !== this.nodesDigest)
        for (const name of this.#topics) this.#network.invalidate(name);
      this.nodesDigest = response.nodesDigest;
      // A partition whose lookup has failed has no leader, which the worker reports.
      void Promise.allSettled(this.#topics.map((name) => this.#network.topic(name))).then(() => {
        const topics = this.#topics.map((name) => this.#network.cachedTopic(name));
        const inputs = [assignment, response.nodesDigest, ...topics];
        if (inputs.some((each, i) => each !== reported[i])) onChange();
        reported = inputs;
      });
      const { promise, resolve } = Promise.withResolvers<void>();
      const timer = setTimeout(resolve, msUntilBeat(response.heartbeatIntervalMs));
      this.#wake = resolve;
      await promise;
      clearTimeout(timer);
    }
    // If this fails, the member's session times out.
    if (this.#epoch > 0) await Promise.allSettled([this.#heartbeat(-1)]);
  }

  leave(): void {
    this.#isLeaving = true;
    this.#wake();
  }

  /** Gives the group the defaults of a declared queue, which must precede its first fetch from a topic. */
  async #useQueues(): Promise<void> {
    const group = this.member.groupId;
    for (const topic of this.#topics) {
      // A topic that does not exist is not assigned, and one that is created later changes the assignment.
      const use = (node: Connection) =>
        node.supportsLevel(extensionsLevel) && !node.supports(apis.UseQueue)
          ? checkDeclared(node, topic, group)
          : useQueue(node, { topic, group }, this.#allowsExpiry).catch((error: unknown) => {
              if (!(error instanceof KafkaError && isUnknownTopic(error))) throw error;
            });
      await this.#retries.run(async () => {
        if (!this.#isLeaving)
          await this.#network.atCoordinator(group, use, "group", heartbeatRetryMs(0));
      });
    }
  }

  #heartbeat(memberEpoch: number) {
    const { groupId } = this.member;
    return this.#network.atCoordinator(
      groupId,
      async (connection) => {
        if (connection.newestVersion("ShareFetch") < 2)
          throw new UsageError(
            `${connection.address} does not support share groups; use Pyralog or Kafka 4.2`,
          );
        // With the subscription, the response has the assignment even if that has not changed.
        const subscribedTopicNames = this.#isInSync && memberEpoch !== 0 ? null : this.#topics;
        const includeNodesDigest = connection.supportsLevel(extensionsLevel);
        const request = {
          ...this.member,
          memberEpoch,
          rackId: null,
          subscribedTopicNames,
          includeNodesDigest,
        };
        this.#isInSync = false;
        const response = await connection.request(apis.ShareGroupHeartbeat, 1, request);
        this.#isInSync = response.errorCode === ErrorCode.NONE;
        if (memberEpoch === 0 || !fencingErrors.has(response.errorCode))
          check(response.errorCode, `group ${groupId}`, response.errorMessage);
        return response;
      },
      "group",
      heartbeatRetryMs(memberEpoch),
    );
  }
}

/**
 * A proxy can hide the APIs that Kafka lacks. The group would then keep Kafka's defaults, which skip the
 * waiting jobs, unless someone has chosen where it starts.
 */
async function checkDeclared(coordinator: Connection, topic: string, group: string): Promise<void> {
  const configs = await describeConfigs(coordinator, { group }).catch((error: unknown) => {
    if (error instanceof KafkaError && error.code === ErrorCode.GROUP_AUTHORIZATION_FAILED)
      return null;
    throw error;
  });
  if (configs?.some(({ name, source }) => name === QueueConfig.offsetReset && source === "group"))
    return;
  const grant = configs === null ? ", and give the worker DescribeConfigs on the group" : "";
  throw new UsageError(
    `queue ${topic}: a proxy at ${coordinator.address} hides Pyralog's own APIs, so group ${group} could skip its waiting jobs; run "pyralog queue declare ${topic} --group ${group}" without the proxy${grant}`,
  );
}
