// Consumer group administration: listing, members, committed offsets and lag.

import { ErrorCode } from "../base/error_code.ts";
import { type CommittedOffset, commitOffsets, fetchOffsets } from "./group_offsets.ts";
import { apis } from "../wire/apis.ts";
import { assignmentOf, describedPartitions } from "../wire/assignment.ts";
import { check, firstEntry, trackAttempts } from "./responses.ts";
import { KafkaError } from "./errors.ts";
import type { Network } from "./network.ts";
import { keyOf, listOffsets, type PartitionId, type PartitionOffset, Time } from "./offsets.ts";
import type { Connection } from "./connection.ts";

export interface GroupSummary {
  readonly group: string;
  /** "Stable", "Empty", ... */
  readonly state: string;
  /** "classic", "consumer", ...; empty if the broker does not report it. */
  readonly type: string;
  /** "consumer" for groups that read topics. */
  readonly protocol: string;
}

export interface GroupMember {
  readonly memberId: string;
  readonly clientId: string;
  readonly host: string;
  readonly assigned: readonly PartitionId[];
  /** Only in a KIP-848 group: the partitions that the member is moving to, its epoch and protocol. */
  readonly target?: readonly PartitionId[];
  readonly epoch?: number;
  readonly type?: "classic" | "consumer";
}

export interface GroupDescription extends GroupSummary {
  /** The assignor in use; empty for a classic group that is not stable. */
  readonly assignor: string;
  /** The epoch of a KIP-848 group. */
  readonly epoch?: number;
  readonly members: readonly GroupMember[];
}

export interface GroupLag extends PartitionId {
  /** The next offset that the group will read, or null if it has no committed offset. */
  readonly offset: number | null;
  readonly metadata: string;
  /** The log end offset; null if the partition has no leader. */
  readonly end: number | null;
  /** Null if the partition has no leader, or has records but no committed offset. */
  readonly lag: number | null;
}

/** Some coordinators are unavailable, so the list of groups is incomplete. */
export class IncompleteListError extends KafkaError {
  /** The groups that the available coordinators returned. */
  readonly found: readonly GroupSummary[];

  constructor(found: readonly GroupSummary[], missing: number, partitions: number) {
    const message = `${missing} of ${partitions} partitions of ${offsetsTopic} have no available coordinator, so their groups are missing`;
    super(ErrorCode.COORDINATOR_NOT_AVAILABLE, "groups", message);
    this.found = found;
  }
}

/** The leader of each partition of this topic coordinates the groups stored in it. */
const offsetsTopic = "__consumer_offsets";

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
    return this.#network.withRetries(async () => {
      const responses = await this.#network.eachNode(async (connection, id) => {
        const version = connection.versionOf(apis.ListGroups);
        const request = { statesFilter: [], typesFilter: [] };
        return { id, ...(await connection.request(apis.ListGroups, version, request)) };
      });
      const found = responses
        .flatMap(({ groups }) => groups)
        .map(({ groupId, protocolType, groupState, groupType }) => ({
          group: groupId,
          state: groupState,
          type: groupType,
          protocol: protocolType,
        }))
        .sort((a, b) => (a.group < b.group ? -1 : 1));
      const successful = responses.filter(({ errorCode }) => errorCode === ErrorCode.NONE);
      const { topics } = await this.#network.cluster([offsetsTopic]);
      const partitions = topics.flatMap((topic) => topic.partitions);
      // The topic is hidden from a user who may not describe it.
      if (partitions.length === 0)
        for (const { errorCode } of responses) check(errorCode, "groups");
      const missing = partitions.filter(
        ({ leader }) => !successful.some(({ id }) => id === leader),
      );
      if (missing.length > 0)
        throw new IncompleteListError(found, missing.length, partitions.length);
      return found;
    });
  }

  /** @throws KafkaError GROUP_ID_NOT_FOUND */
  async describe(group: string): Promise<GroupDescription> {
    return this.#network.atCoordinator(group, async (connection) => {
      const version = connection.versionOf(apis.DescribeGroups);
      const response = await connection.request(apis.DescribeGroups, version, {
        groups: [group],
        includeAuthorizedOperations: false,
      });
      const found = firstEntry(response.groups, `group ${group}`);
      if (found.groupState === "Dead") return describeConsumerGroup(connection, group);
      check(found.errorCode, `group ${group}`, found.errorMessage);
      return {
        group,
        state: found.groupState,
        type: "classic",
        protocol: found.protocolType,
        assignor: found.protocolData,
        members: found.members.map(({ memberId, clientId, clientHost, memberAssignment }) => ({
          memberId,
          clientId,
          host: clientHost.replace(/^\//, ""),
          assigned: found.protocolType === "consumer" ? assignmentOf(memberAssignment) : [],
        })),
      };
    });
  }

  /** Returns all committed offsets of the group. */
  offsets(group: string): Promise<readonly CommittedOffset[]> {
    return fetchOffsets(this.#network, group, null);
  }

  /**
   * Returns the lag of every partition that has a committed offset or is assigned to a member.
   * Deleted topics are omitted.
   */
  async lag(group: string): Promise<readonly GroupLag[]> {
    const [committed, assigned] = await Promise.all([this.offsets(group), this.#assigned(group)]);
    const committedKeys = new Set(committed.map(keyOf));
    const all = [
      ...committed,
      ...assigned
        .filter((each) => !committedKeys.has(keyOf(each)))
        .map((each) => ({ ...each, offset: null, metadata: "" })),
    ];
    const { topics } = await this.#network.cluster([...new Set(all.map((each) => each.topic))]);
    const leaders = new Map(
      topics.flatMap(({ name, partitions }) =>
        partitions.map(({ partition, leader }) => [keyOf({ topic: name, partition }), leader]),
      ),
    );
    const hasLeader = (each: PartitionId): boolean => (leaders.get(keyOf(each)) ?? -1) >= 0;
    const online = all.filter(hasLeader);
    const found = await listOffsets(
      this.#network,
      online.map(({ topic, partition }) => ({ topic, partition, timestamp: Time.latest })),
    );
    const ends = new Map(online.map((each, index) => [keyOf(each), found[index]?.offset]));
    return all
      .filter((each) => leaders.has(keyOf(each)))
      .map((each) => {
        const end = ends.get(keyOf(each)) ?? null;
        return { ...each, end, lag: end === null ? null : lagOf(each.offset, end) };
      })
      .sort((a, b) =>
        a.topic === b.topic ? a.partition - b.partition : a.topic < b.topic ? -1 : 1,
      );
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

  /** Commits offsets for an empty group. @throws KafkaError UNKNOWN_MEMBER_ID if it has members. */
  commit(group: string, offsets: readonly PartitionOffset[]): Promise<void> {
    return commitOffsets(this.#network, group, offsets, { id: "", epoch: -1 });
  }

  /** Deletes an empty group and its offsets. */
  async delete(group: string): Promise<void> {
    await this.#network.atCoordinator(
      group,
      trackAttempts(async (connection, mayBeApplied) => {
        const version = connection.versionOf(apis.DeleteGroups);
        const response = await connection.request(apis.DeleteGroups, version, {
          groupsNames: [group],
        });
        const result = firstEntry(response.results, `group ${group}`);
        if (mayBeApplied && result.errorCode === ErrorCode.GROUP_ID_NOT_FOUND) return;
        check(result.errorCode, `group ${group}`, result.errorMessage);
      }),
    );
  }
}

/** DescribeGroups reports a KIP-848 group as missing. */
async function describeConsumerGroup(
  connection: Connection,
  group: string,
): Promise<GroupDescription> {
  const api = apis.ConsumerGroupDescribe;
  if (!connection.supports(api))
    throw new KafkaError(ErrorCode.GROUP_ID_NOT_FOUND, `group ${group}`);
  const response = await connection.request(api, connection.versionOf(api), {
    groupIds: [group],
    includeAuthorizedOperations: false,
  });
  const found = firstEntry(response.groups, `group ${group}`);
  check(found.errorCode, `group ${group}`, found.errorMessage);
  return {
    group,
    state: found.groupState,
    type: "consumer",
    protocol: "consumer",
    assignor: found.assignorName,
    epoch: found.groupEpoch,
    members: found.members.map((member) => ({
      memberId: member.memberId,
      clientId: member.clientId,
      host: member.clientHost.replace(/^\//, ""),
      assigned: describedPartitions(member.assignment),
      target: describedPartitions(member.targetAssignment),
      epoch: member.memberEpoch,
      type: member.memberType === 0 ? "classic" : "consumer",
    })),
  };
}

function lagOf(offset: number | null, end: number): number | null {
  if (offset !== null) return Math.max(0, end - offset);
  // A partition that has never had a record has no lag, whatever the reset policy.
  return end === 0 ? 0 : null;
}
