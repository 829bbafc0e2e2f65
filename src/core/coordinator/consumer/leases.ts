// The leases of HTTP polls (ADR 53). The HTTP workers of a topic are one member of a consumer group.
// They send no heartbeats, so the coordinator runs that member itself, and leases each of its
// partitions to one poll at a time.
//
// A lease is the metadata of its partition's committed offset. It is therefore as durable as the
// offset, and the commit that acknowledges its records also ends it.
//
// Invariants:
// - A partition has at most one live lease, and the member keeps the partition while that lasts.
// - The committed offset of a leased partition advances only for the token of its lease.

import { LeaseAction, type LeasePartitions } from "../../../../proto/records/lease_partitions.ts";
import type { RequestOf, ResponseOf } from "../../../../proto/schema.ts";
import { assert } from "../../../base/assert.ts";
import { Deadlines } from "../../../base/deadlines.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { type LeaderEpoch, none, type None, offset, partitionIndex } from "../../../base/ids.ts";
import { httpLeaseMsMax } from "../../../limits/limits.ts";
import type { Topic } from "../../metadata/metadata.ts";
import { committedOf, hasBegun, planCommit } from "../group/offsets.ts";
import type { Operation } from "../group/operation.ts";
import type { ShardState } from "../group/state.ts";
import { type ConsumerMember, Epoch } from "./consumer_group.ts";
import { removeMembers, updateMember } from "./consumer_membership.ts";
import { GroupWriter } from "./group_writer.ts";
import type { ConsumerHeartbeat, planConsumerHeartbeat } from "./heartbeat.ts";
import { keptOffsetOf } from "../../../contracts/operations/offset_marks.ts";

export type LeaseRequest = RequestOf<typeof LeasePartitions>;
export type LeaseResponse = ResponseOf<typeof LeasePartitions>;
type Client = Pick<ConsumerHeartbeat, "caller" | "clientId" | "clientHost">;
type Ranges = LeaseRequest["partitions"];
type Join = (
  operation: Operation,
  request: ConsumerHeartbeat,
) => ReturnType<typeof planConsumerHeartbeat>;

/** How often a member follows its target, and notices the end of its leases, without requests. */
const heartbeatMs = 500;

const applied: LeaseResponse = {
  errorCode: ErrorCode.NONE,
  slug: "",
  detail: "",
  isApplied: true,
  memberId: "",
  memberEpoch: 0,
  expiresAt: 0,
  free: [],
};
const notApplied: LeaseResponse = { ...applied, isApplied: false };

export function leaseError(errorCode: number, detail = ""): LeaseResponse {
  return { ...notApplied, errorCode, detail };
}

/** The member ID of a topic's HTTP workers, in every group and on every coordinator. */
function memberIdOf(topic: Topic): string {
  return `http-${topic.id}`;
}

/** A lease of a stored user, which ends if that user is deleted. The next coordinator lacks it. */
interface Holder {
  readonly token: string;
  readonly user: string;
}

/** The soft state of a member. The memory estimates of its assignment and offsets cover it. */
interface HttpMember {
  readonly groupId: string;
  readonly member: ConsumerMember;
  /** The monotonic ms at which it last had a request or a lease. */
  usedAt: number;
  /** Its partitions, least recently read first. */
  readonly partitions: Map<number, Holder | null>;
}

export class Leases {
  readonly timers = new Deadlines<HttpMember>();
  readonly #state: ShardState;
  readonly #join: Join;
  readonly #members = new WeakMap<ConsumerMember, HttpMember>();

  constructor(state: ShardState, join: Join) {
    this.#state = state;
    this.#join = join;
  }

  /** Runs a `LeaseAction`, and first joins the group if needed. The partitions exist in `topic`. */
  serve(operation: Operation, topic: Topic, request: LeaseRequest, client: Client): LeaseResponse {
    const { groupId, action, token } = request;
    let ranges = request.partitions;
    if (action === LeaseAction.acknowledge) {
      ranges = ranges.filter(
        ({ partition, end }) => committedAt(this.#state, groupId, topic, partition).offset < end,
      );
      // A repeated acknowledgment must not join the group.
      if (ranges.length === 0) return applied;
    }
    const table = this.#open(operation, groupId, topic, client);
    if (!(table instanceof LeaseTable)) return table;
    const isFree = ranges.every(({ partition, start }) => table.freeOffsetOf(partition) === start);
    const isHolder = ranges.every(({ partition }) => table.tokenOf(partition) === token);
    switch (action) {
      case LeaseAction.list:
        return { ...applied, free: table.listFree() };
      case LeaseAction.lease:
        return isFree || isHolder ? table.grant(request, client.caller.principal) : notApplied;
      case LeaseAction.skip: {
        const canSkip = request.isStart
          ? !hasBegun(this.#state, groupId, { name: topic.name, topicId: topic.id })
          : isFree;
        return canSkip ? table.commit(ranges, "end") : notApplied;
      }
      case LeaseAction.acknowledge:
        return isHolder ? table.commit(ranges, "end") : notApplied;
      case LeaseAction.release:
        return isHolder ? table.commit(ranges, "start") : notApplied;
      default:
        return notApplied;
    }
  }

  /** Takes over the members of a loaded group, with their leases. */
  resume(writer: GroupWriter): void {
    for (const member of writer.group.members.values())
      if (topicOf(writer, member) !== undefined) this.#touch(writer, member);
  }

  /** Sends the heartbeats that are due. A member leaves if it is idle, or its topic was deleted. */
  tick(operation: Operation): void {
    this.timers.advance(operation.now, (http) => {
      const { groupId, member } = http;
      const writer = GroupWriter.open(this.#state, operation, groupId);
      if (writer?.group.members.get(member.id) !== member) return;
      const topic = topicOf(writer, member);
      const table = topic && new LeaseTable(writer, topic, http);
      if (table !== undefined && table.leased().length > 0) http.usedAt = operation.now;
      if (table === undefined || operation.now - http.usedAt > this.#state.settings.httpIdleMsMax) {
        writer.log("member-left", member.id);
        return removeMembers(writer, [member]);
      }
      table.heartbeat();
      this.timers.set(http, operation.now + heartbeatMs);
    });
  }

  /** Returns the table after a heartbeat, or the error of the join. */
  #open(operation: Operation, groupId: string, topic: Topic, client: Client) {
    const memberId = memberIdOf(topic);
    if (!this.#state.groups.get(groupId)?.consumer?.members.has(memberId)) {
      const { errorCode, errorMessage } = this.#join(operation, {
        ...client,
        groupId,
        memberId,
        memberEpoch: Epoch.join,
        instanceId: null,
        rackId: null,
        rebalanceTimeoutMs: 2 * httpLeaseMsMax,
        subscribedTopicNames: [topic.name],
        subscribedTopicRegex: null,
        serverAssignor: null,
        topicPartitions: [],
        isOwnClient: true,
      });
      if (errorCode !== ErrorCode.NONE) return leaseError(errorCode, errorMessage ?? "");
    }
    const writer = GroupWriter.open(this.#state, operation, groupId);
    const member = writer?.group.members.get(memberId);
    assert(writer !== null && member !== undefined, "a member exists after its join");
    const table = new LeaseTable(writer, topic, this.#touch(writer, member));
    table.heartbeat();
    return table;
  }

  #touch({ group, operation }: GroupWriter, member: ConsumerMember): HttpMember {
    let http = this.#members.get(member);
    if (http === undefined) {
      http = { groupId: group.id, member, usedAt: 0, partitions: new Map() };
      this.#members.set(member, http);
      this.timers.set(http, operation.now + heartbeatMs);
    }
    http.usedAt = operation.now;
    return http;
  }
}

/** Returns undefined for the member of a Kafka client, and if the topic was deleted. */
function topicOf({ cluster }: GroupWriter, { id, metadata }: ConsumerMember): Topic | undefined {
  const topic = cluster.topicByName(metadata.subscribedTopicNames[0] ?? "");
  return topic !== undefined && memberIdOf(topic) === id ? topic : undefined;
}

function committedAt(state: ShardState, groupId: string, topic: Topic, partition: number) {
  const committed = committedOf(state, groupId, topic.name, topic.id, partitionIndex(partition));
  return committed ?? { offset: none, leaderEpoch: none, metadata: "" };
}

/** The leases of one member during one operation. A commit shows only in the next operation. */
class LeaseTable {
  readonly #writer: GroupWriter;
  readonly #topic: Topic;
  readonly #http: HttpMember;

  constructor(writer: GroupWriter, topic: Topic, http: HttpMember) {
    this.#writer = writer;
    this.#topic = topic;
    this.#http = http;
  }

  /** Moves the member toward its target. It gives up a revoked partition unless that is leased. */
  heartbeat(): void {
    const { group, state } = this.#writer;
    const { member } = this.#http;
    const owned = group.isReconciled(member)
      ? null
      : [{ topicId: this.#topic.id, partitions: this.leased() }];
    updateMember(this.#writer, member.id, { ...member.metadata, isOwnClient: true }, owned);
    // The member lives as long as its coordinator, so it has no session that could expire.
    state.memberTimers.cancel(member.sessionTimer);
  }

  leased(): number[] {
    return this.#owned().filter((partition) => this.tokenOf(partition) !== null);
  }

  /** Returns null unless the member owns the partition and its lease is live. */
  tokenOf(partition: number): string | null {
    const { state, cluster, operation } = this.#writer;
    const { groupId, member, partitions } = this.#http;
    const { metadata } = committedAt(state, groupId, this.#topic, partition);
    // Kafka consumers can store any metadata.
    const [, memberId, token = "", expiresAt] =
      /^(\S{1,40}) (\w{16}) (\d{1,15})$/.exec(metadata) ?? [];
    if (memberId !== member.id) return null;
    const { assigned, revoking } = member.current;
    const { id } = this.#topic;
    if (!assigned.has(id, partition) && !revoking.has(id, partition)) return null;
    const holder = partitions.get(partition);
    if (holder?.token === token && cluster.users.get(holder.user) === undefined) return null;
    // The upper bound ends a lease that was granted by a clock far in the future.
    const remainingMs = Number(expiresAt) - operation.wall;
    return remainingMs > 0 && remainingMs < 2 * httpLeaseMsMax ? token : null;
  }

  /** The committed offset or -1, unless the log has lost records below it. Null if the partition cannot be leased now. */
  freeOffsetOf(index: number): number | null {
    const { state } = this.#writer;
    const { groupId: group, member } = this.#http;
    const { id, name: topic } = this.#topic;
    if (!member.current.assigned.has(id, index) || this.tokenOf(index) !== null) return null;
    // The offset that a transaction has committed is not stable until it ends (KIP-447).
    if (state.pendingOffsets.has({ group, topic, partition: partitionIndex(index) })) return null;
    return keptOffsetOf(this.#topic, index, committedAt(state, group, this.#topic, index));
  }

  listFree(): LeaseResponse["free"] {
    const { partitions } = this.#http;
    const owned = new Set(this.#owned());
    for (const partition of partitions.keys())
      if (!owned.delete(partition)) partitions.delete(partition);
    for (const partition of owned) partitions.set(partition, null);
    const free = [...partitions.keys()].flatMap((partition) => {
      const committed = this.freeOffsetOf(partition);
      return committed === null ? [] : [{ partition, offset: committed }];
    });
    // Concurrent polls begin with different partitions.
    for (const { partition } of free.slice(0, 1))
      this.#moveToBack(partition, partitions.get(partition) ?? null);
    return free;
  }

  grant({ partitions: ranges, token, leaseMs }: LeaseRequest, principal: string): LeaseResponse {
    const { cluster, operation } = this.#writer;
    const memberId = this.#http.member.id;
    const expiresAt = Math.floor(operation.wall) + leaseMs;
    const user = principal.replace(/^User:/, "");
    const holder = cluster.users.get(user) === undefined ? null : { token, user };
    const response = this.commit(ranges, "start", `${memberId} ${token} ${expiresAt}`);
    if (response.isApplied) for (const { partition } of ranges) this.#moveToBack(partition, holder);
    return { ...response, expiresAt };
  }

  /** Commits one bound of each range. Without `metadata`, that ends the partitions' leases. */
  commit(ranges: Ranges, bound: "start" | "end", metadata = ""): LeaseResponse {
    if (ranges.some((range) => range[bound] < 0)) return notApplied;
    const { groupId, member } = this.#http;
    const partitions = ranges.map((range) => ({
      partition: partitionIndex(range.partition),
      offset: offset(range[bound]),
      leaderEpoch: this.#epochOf(range.partition),
      metadata,
    }));
    const codes = planCommit(this.#writer.state, this.#writer.operation, {
      groupId,
      generation: member.current.epoch,
      memberId: member.id,
      instanceId: null,
      retentionMs: -1,
      supportsGroupIdNotFound: true,
      topics: [{ name: this.#topic.name, topicId: this.#topic.id, partitions }],
    });
    const code = codes.flat().find((each) => each !== ErrorCode.NONE);
    return code === undefined ? applied : leaseError(code);
  }

  /** The records of a lease are from the epoch in which it was granted, or from earlier ones. */
  #epochOf(partition: number): LeaderEpoch | None {
    const { state, cluster } = this.#writer;
    const slot = this.#topic.slotOf(partition);
    if (slot !== undefined && this.tokenOf(partition) === null) return cluster.targetOf(slot);
    return committedAt(state, this.#http.groupId, this.#topic, partition).leaderEpoch;
  }

  #owned(): readonly number[] {
    const { assigned, revoking } = this.#http.member.current;
    const topics = assigned.union(revoking).list();
    return topics.find(({ topicId }) => topicId === this.#topic.id)?.partitions ?? [];
  }

  #moveToBack(partition: number, holder: Holder | null): void {
    this.#http.partitions.delete(partition);
    this.#http.partitions.set(partition, holder);
  }
}
