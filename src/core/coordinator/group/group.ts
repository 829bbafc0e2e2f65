// A classic group and its members: soft state (waiting requests, rebalance progress) and durable
// state (committed offsets and the last metadata record).
//
// State transitions:
//   Empty -> PreparingRebalance                 a member joins
//   PreparingRebalance -> CompletingRebalance   all members have joined, or the rebalance times out
//   CompletingRebalance -> Stable               the leader submits the assignment
//   CompletingRebalance | Stable -> PreparingRebalance   a member joins, changes, leaves or expires
//   PreparingRebalance -> Empty                 no members remain
// A group that does not exist is reported as "Dead".
//
// Invariants: `awaitingJoinCount` counts the members with a JoinGroup in flight; the leader is a
// member; each instance id maps to one current member; no id is both pending and a member;
// `#support` counts the members that support each protocol.

import { assert } from "../../../base/assert.ts";
import type { PartitionIndex } from "../../../base/ids.ts";
import type { Deadlines } from "../../../base/deadlines.ts";
import type { CommittedOffset, GroupMetadata } from "./records.ts";
import {
  consumerTablesBytes,
  groupBytes,
  memberBytes,
  metadataBytes,
  namesBytes,
  offsetBytes,
  pendingBytes,
  protocolBytes,
} from "./memory.ts";
import type { Waiter } from "./operation.ts";
import type { ConsumerGroup } from "../consumer/consumer_group.ts";

export type GroupState = "Empty" | "PreparingRebalance" | "CompletingRebalance" | "Stable";

/** A conversion from the protocol of KIP-848 goes from Empty to Stable, and the reverse from any state. */
const previousStates: Readonly<Record<GroupState, readonly GroupState[]>> = {
  Empty: ["Empty", "PreparingRebalance", "CompletingRebalance", "Stable"],
  PreparingRebalance: ["Empty", "CompletingRebalance", "Stable"],
  CompletingRebalance: ["PreparingRebalance"],
  Stable: ["Empty", "CompletingRebalance"],
};

/** The protocol type of consumers, whose subscriptions the coordinator can read. */
export const consumerProtocolType = "consumer";
export const noBytes = new Uint8Array(0);

export interface Protocol {
  readonly name: string;
  readonly metadata: Uint8Array;
}

/** The result of JoinGroup. `members` is empty except for the leader. */
export interface JoinResult {
  readonly code: number;
  readonly memberId: string;
  readonly generation: number;
  readonly protocolType: string | null;
  readonly protocol: string | null;
  readonly leader: string;
  readonly skipAssignment: boolean;
  readonly members: readonly JoinedMember[];
}

export interface JoinedMember {
  readonly memberId: string;
  readonly instanceId: string | null;
  readonly metadata: Uint8Array;
}

export interface SyncResult {
  readonly code: number;
  readonly protocolType: string | null;
  readonly protocol: string | null;
  readonly assignment: Uint8Array;
}

/** A timer in the shard's wheel, identified by reference. */
export type GroupTimer =
  /** A member's session timeout. */
  | { readonly kind: "session"; readonly group: Group; readonly member: Member }
  /** The expiration of a pending member id. */
  | { readonly kind: "pending"; readonly group: Group; readonly memberId: string }
  /** The rebalance timeout of the join phase, or a new group's initial delay. */
  | { readonly kind: "join"; readonly group: Group }
  /** The timeout for members to send SyncGroup. */
  | { readonly kind: "sync"; readonly group: Group };
/** The parsing of a loaded group's subscriptions, if the load has postponed it. */

export interface MemberFields {
  readonly id: string;
  readonly instanceId: string | null;
  readonly clientId: string;
  readonly clientHost: string;
  readonly protocolType: string;
  readonly rebalanceTimeoutMs: number;
  readonly sessionTimeoutMs: number;
  readonly protocols: readonly Protocol[];
  readonly assignment: Uint8Array;
}

export class Member {
  readonly id: string;
  /** Null for a dynamic member. */
  readonly instanceId: string | null;
  readonly clientId: string;
  readonly clientHost: string;
  readonly protocolType: string;
  rebalanceTimeoutMs: number;
  sessionTimeoutMs: number;
  /** In order of preference. */
  protocols: readonly Protocol[];
  assignment: Uint8Array;
  /** A JoinGroup that waits for the rebalance. */
  joinWaiter: Waiter<JoinResult> | null = null;
  /** A SyncGroup that waits for the leader. */
  syncWaiter: Waiter<SyncResult> | null = null;
  /** Has not completed its first join, so a waiting request does not keep it alive. */
  isNew = false;
  readonly session: GroupTimer;

  constructor(group: Group, fields: MemberFields) {
    this.id = fields.id;
    this.instanceId = fields.instanceId;
    this.clientId = fields.clientId;
    this.clientHost = fields.clientHost;
    this.protocolType = fields.protocolType;
    this.rebalanceTimeoutMs = fields.rebalanceTimeoutMs;
    this.sessionTimeoutMs = fields.sessionTimeoutMs;
    this.protocols = fields.protocols;
    this.assignment = fields.assignment;
    this.session = { kind: "session", group, member: this };
  }

  /** Copies this member under a new id, without its waiting requests. */
  successor(group: Group, id: string): Member {
    const { instanceId, clientId, clientHost, protocolType, protocols, assignment } = this;
    const { rebalanceTimeoutMs, sessionTimeoutMs } = this;
    return new Member(group, {
      id,
      instanceId,
      clientId,
      clientHost,
      protocolType,
      rebalanceTimeoutMs,
      sessionTimeoutMs,
      protocols,
      assignment,
    });
  }

  metadata(protocol: string | null): Uint8Array {
    return this.protocols.find(({ name }) => name === protocol)?.metadata ?? noBytes;
  }

  /** Same protocols in the same order with the same bytes. */
  matches(protocols: readonly Protocol[]): boolean {
    if (protocols.length !== this.protocols.length) return false;
    return this.protocols.every((candidate, at) => {
      const other = protocols[at];
      return (
        other !== undefined &&
        candidate.name === other.name &&
        sameBytes(candidate.metadata, other.metadata)
      );
    });
  }

  /** Returns this member's preferred protocol among the candidates. */
  vote(candidates: ReadonlySet<string>): string {
    const preferred = this.protocols.find(({ name }) => candidates.has(name));
    assert(preferred !== undefined, "members have a protocol in common");
    return preferred.name;
  }
}

export class Group {
  readonly id: string;
  state: GroupState = "Empty";
  /** The previous state. A rebalance that starts from Empty waits for the initial delay. */
  previous: GroupState = "Empty";
  /** Raised when a join phase completes. */
  generation = 0;
  #protocolType: string | null = null;
  #protocol: string | null = null;
  leader: string | null = null;
  /** Unix ms of the last state change; -1 = none yet. */
  stateTimestamp = -1;
  #subscribed: ReadonlySet<string> | null = null;
  /** The estimated memory of `members`. */
  membersBytes = 0;
  /** The last client that was admitted. It is charged for what the group's timers add. */
  writer: string | null = null;

  /** In join order. */
  readonly members = new Map<string, Member>();
  /** Instance id -> member id. */
  readonly staticMembers = new Map<string, string>();
  /** Member ids returned with MEMBER_ID_REQUIRED that have not joined yet. */
  readonly pending = new Map<string, GroupTimer>();
  /** Members of this generation that have not sent SyncGroup. */
  readonly unsynced = new Set<string>();
  readonly #support = new Map<string, number>();
  /** The members with a `joinWaiter`. Changed by `setJoinWaiter`, and 0 when a join phase ends. */
  awaitingJoinCount = 0;

  /** Initial delay: a member has joined since the timer was set. */
  memberAdded = false;
  /** Initial delay: the length of the current wait, and how much longer it may be extended. */
  delayMs = 0;
  delayLeftMs = 0;
  readonly joinTimer: GroupTimer = { kind: "join", group: this };
  readonly syncTimer: GroupTimer = { kind: "sync", group: this };

  /** A metadata record is planned and not applied yet. */
  storing = false;
  /** Durable, changed by `apply` only: the last metadata record. */
  stored: GroupMetadata | null = null;
  /** Durable, changed by `apply` only: topic -> partition -> offset. No topic is empty. */
  readonly offsets = new Map<string, Map<PartitionIndex, CommittedOffset>>();

  /** Durable. While the group uses the protocol of KIP-848, the classic state above stays empty. */
  consumer: ConsumerGroup | null = null;

  readonly #onResize: (bytes: number) => void;

  /** The group reports changes in the memory of its soft state. */
  constructor(id: string, onResize: (bytes: number) => void = () => {}) {
    this.id = id;
    this.#onResize = onResize;
  }

  get protocolType(): string | null {
    return this.#protocolType;
  }

  set protocolType(name: string | null) {
    this.#onResize(protocolBytes(name) - protocolBytes(this.#protocolType));
    this.#protocolType = name;
  }

  get protocol(): string | null {
    return this.#protocol;
  }

  set protocol(name: string | null) {
    this.#onResize(protocolBytes(name) - protocolBytes(this.#protocol));
    this.#protocol = name;
  }

  /** The topics that the members subscribe to, or null if unknown. */
  get subscribed(): ReadonlySet<string> | null {
    return this.#subscribed;
  }

  setSubscribed(topics: ReadonlySet<string> | null): void {
    this.#onResize(namesBytes(topics) - namesBytes(this.#subscribed));
    this.#subscribed = topics;
  }

  addPending(memberId: string, timer: GroupTimer): void {
    this.pending.set(memberId, timer);
    this.#onResize(pendingBytes(memberId));
  }

  /** Returns true if the id was pending. The caller cancels its timer. */
  removePending(memberId: string): boolean {
    const wasPending = this.pending.delete(memberId);
    if (wasPending) this.#onResize(-pendingBytes(memberId));
    return wasPending;
  }

  clearPending(): void {
    for (const memberId of this.pending.keys()) this.removePending(memberId);
  }

  /** Recomputes the group's part of `ShardState.bytes`. */
  countBytes(): number {
    let bytes = groupBytes(this.id) + metadataBytes(this.stored);
    if (this.consumer !== null) bytes += consumerTablesBytes + this.consumer.bytes;
    bytes += namesBytes(this.#subscribed);
    bytes += protocolBytes(this.protocolType) + protocolBytes(this.protocol);
    for (const member of this.members.values()) bytes += memberBytes(member);
    for (const memberId of this.pending.keys()) bytes += pendingBytes(memberId);
    for (const [topic, partitions] of this.offsets)
      for (const value of partitions.values()) bytes += offsetBytes(this.id, topic, value);
    return bytes;
  }

  /** `epoch` is the generation or the group epoch. */
  get membership(): { readonly epoch: number; readonly memberCount: number } {
    const epoch = this.consumer?.epoch ?? this.generation;
    return { epoch, memberCount: (this.consumer ?? this).members.size };
  }

  isDurable(): boolean {
    return this.stored !== null || this.consumer !== null || this.offsets.size > 0;
  }

  /** Whether the group has no stored or about-to-be-stored state, members or pending members. */
  isUnused(): boolean {
    return !this.isDurable() && !this.storing && this.members.size === 0 && this.pending.size === 0;
  }

  /** Whether the group has no members of either protocol. */
  isEmpty(): boolean {
    return this.state === "Empty" && (this.consumer?.members.size ?? 0) === 0;
  }

  /** Drops the classic state. The caller must first cancel timers and complete waiting requests. */
  resetMembership(): void {
    for (const member of this.members.values()) this.remove(member);
    this.clearPending();
    this.transitionTo("Empty", -1);
    this.generation = 0;
    this.protocolType = null;
    this.protocol = null;
    this.setSubscribed(null);
  }

  usesConsumerProtocol(): boolean {
    return this.protocolType === consumerProtocolType;
  }

  /** A consumer group with unknown subscriptions is assumed to subscribe to every topic. */
  isSubscribedTo(topic: string): boolean {
    if (this.consumer !== null) return this.consumer.isSubscribedTo(topic);
    return this.subscribed === null ? this.usesConsumerProtocol() : this.subscribed.has(topic);
  }

  /** Whether a member with these protocols would share one with all current members. */
  supports(protocolType: string, protocols: readonly Protocol[]): boolean {
    if (this.state === "Empty") return protocolType !== "" && protocols.length > 0;
    if (this.protocolType !== protocolType) return false;
    return protocols.some((each) => (this.#support.get(each.name) ?? 0) === this.members.size);
  }

  add(member: Member, joining: Waiter<JoinResult> | null): void {
    assert(!this.members.has(member.id), "a member is added once");
    if (member.instanceId !== null) {
      assert(!this.staticMembers.has(member.instanceId), "an instance id has one member");
      this.staticMembers.set(member.instanceId, member.id);
    }
    if (this.members.size === 0) this.protocolType = member.protocolType;
    if (this.leader === null) this.leader = member.id;
    this.members.set(member.id, member);
    this.removePending(member.id);
    this.#count(member, 1);
    this.setJoinWaiter(member, joining);
  }

  /** The caller must first complete the member's waiting requests. */
  remove(member: Member): void {
    assert(member.joinWaiter === null, "a removed member must have no waiting JoinGroup");
    assert(member.syncWaiter === null, "a removed member must have no waiting SyncGroup");
    assert(this.members.delete(member.id), "only a member is removed");
    this.#count(member, -1);
    this.unsynced.delete(member.id);
    if (member.instanceId !== null) this.staticMembers.delete(member.instanceId);
    if (this.leader === member.id) this.leader = this.#firstMember()?.id ?? null;
  }

  /** Replaces a static member with its new incarnation (KIP-345). */
  replace(old: Member, next: Member): void {
    const isLeader = this.leader === old.id;
    const mustSync = this.unsynced.has(old.id);
    this.remove(old);
    this.add(next, null);
    if (isLeader) this.leader = next.id;
    if (mustSync) this.unsynced.add(next.id);
  }

  update(
    member: Member,
    protocols: readonly Protocol[],
    rebalanceTimeoutMs: number,
    sessionTimeoutMs: number,
  ): void {
    this.#count(member, -1);
    member.protocols = protocols;
    this.#count(member, 1);
    member.rebalanceTimeoutMs = rebalanceTimeoutMs;
    member.sessionTimeoutMs = sessionTimeoutMs;
  }

  setJoinWaiter(member: Member, joining: Waiter<JoinResult> | null): void {
    if (member.joinWaiter === null && joining !== null) this.awaitingJoinCount += 1;
    if (member.joinWaiter !== null && joining === null) this.awaitingJoinCount -= 1;
    member.joinWaiter = joining;
    assert(this.awaitingJoinCount <= this.members.size, "only members wait for the join phase");
  }

  allJoined(): boolean {
    return this.awaitingJoinCount === this.members.size && this.pending.size === 0;
  }

  /** Longest rebalance timeout of the members. */
  rebalanceTimeoutMs(): number {
    let longest = 0;
    for (const member of this.members.values())
      longest = Math.max(longest, member.rebalanceTimeoutMs);
    return longest;
  }

  /** Ensures that the leader is a member that has rejoined. Returns false if none has. */
  chooseJoinedLeader(): boolean {
    const leader = this.leader === null ? undefined : this.members.get(this.leader);
    if (leader === undefined) return false;
    if (leader.joinWaiter !== null) return true;
    for (const member of this.members.values()) {
      if (member.joinWaiter === null) continue;
      this.leader = member.id;
      return true;
    }
    return false;
  }

  /**
   * Members vote for their preferred protocol among the common ones. The earliest vote wins a tie.
   */
  chooseProtocol(): string {
    const candidates = new Set<string>();
    for (const [name, count] of this.#support)
      if (count === this.members.size) candidates.add(name);
    const votes = new Map<string, number>();
    for (const member of this.members.values()) {
      const vote = member.vote(candidates);
      votes.set(vote, (votes.get(vote) ?? 0) + 1);
    }
    let winner: string | null = null;
    let winningVotes = 0;
    for (const [name, count] of votes) {
      if (count <= winningVotes) continue;
      winner = name;
      winningVotes = count;
    }
    assert(winner !== null, "the group has members");
    return winner;
  }

  transitionTo(state: GroupState, wall: number): void {
    assert(previousStates[state].includes(this.state), "a group follows its state diagram");
    if (state === "Empty") assert(this.members.size === 0, "an empty group has no members");
    else if (state !== "PreparingRebalance")
      assert(
        this.members.size > 0 && this.protocol !== null,
        "a group in use has members and a protocol",
      );
    this.previous = this.state;
    this.state = state;
    this.stateTimestamp = wall;
  }

  joinedMembers(): readonly JoinedMember[] {
    return [...this.members.values()].map((member) => ({
      memberId: member.id,
      instanceId: member.instanceId,
      metadata: member.metadata(this.protocol),
    }));
  }

  /** Builds the group's metadata record, with `assignments` or, if null, the current ones. */
  asMetadata(assignments: ReadonlyMap<string, Uint8Array> | null): GroupMetadata {
    return {
      protocolType: this.protocolType,
      generation: this.generation,
      protocol: this.protocol,
      leader: this.leader,
      stateTimestamp: this.stateTimestamp,
      members: [...this.members.values()].map((member) => ({
        memberId: member.id,
        instanceId: member.instanceId,
        clientId: member.clientId,
        clientHost: member.clientHost,
        rebalanceTimeoutMs: member.rebalanceTimeoutMs,
        sessionTimeoutMs: member.sessionTimeoutMs,
        subscription: member.metadata(this.protocol),
        assignment:
          assignments === null ? member.assignment : (assignments.get(member.id) ?? noBytes),
      })),
    };
  }

  cancelTimers(timers: Deadlines<GroupTimer>): void {
    timers.cancel(this.joinTimer);
    timers.cancel(this.syncTimer);
    for (const member of this.members.values()) timers.cancel(member.session);
    for (const pending of this.pending.values()) timers.cancel(pending);
  }

  invariants(): void {
    let awaitingJoinCount = 0;
    for (const member of this.members.values()) {
      if (member.joinWaiter !== null) awaitingJoinCount += 1;
      assert(!this.pending.has(member.id), "a member must not also be pending");
      if (member.instanceId !== null) {
        assert(
          this.staticMembers.get(member.instanceId) === member.id,
          "a static member owns its instance id",
        );
      }
    }
    assert(
      awaitingJoinCount === this.awaitingJoinCount,
      "awaitingJoinCount must match the waiting members",
    );
    assert(this.staticMembers.size <= this.members.size, "static members are members");
    if (this.leader !== null && this.members.size > 0) {
      assert(this.members.has(this.leader), "the leader is a member");
    }
    if (this.state === "Empty") assert(this.members.size === 0, "an empty group has no members");
    if (this.state === "Stable" || this.state === "CompletingRebalance") {
      assert(this.members.size > 0, "a group in use has members");
      assert(this.protocol !== null, "a group in use has a protocol");
    }
    if (this.state === "CompletingRebalance")
      assert(this.awaitingJoinCount === 0, "no JoinGroup may wait after the join phase");
    for (const partitions of this.offsets.values())
      assert(partitions.size > 0, "a topic without offsets must be removed");
  }

  #firstMember(): Member | undefined {
    return this.members.values().next().value;
  }

  #count(member: Member, delta: 1 | -1): void {
    const bytes = delta * memberBytes(member);
    this.membersBytes += bytes;
    this.#onResize(bytes);
    for (const { name } of member.protocols) {
      const count = (this.#support.get(name) ?? 0) + delta;
      assert(count >= 0, "a member withdraws only the protocols that it added");
      if (count === 0) this.#support.delete(name);
      else this.#support.set(name, count);
    }
  }
}

function sameBytes(a: Uint8Array, b: Uint8Array): boolean {
  if (a.byteLength !== b.byteLength) return false;
  for (let at = 0; at < a.byteLength; at += 1) if (a[at] !== b[at]) return false;
  return true;
}
