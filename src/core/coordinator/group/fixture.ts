// A test fixture: a shard with a clock and an in-memory log. Records are logged and applied
// immediately. Responses are released immediately too, unless commits are delayed until
// `commitLog`.

import { Random } from "../../../base/random.ts";
import {
  leaderEpoch,
  none,
  noTopicId,
  offset as asOffset,
  partitionIndex,
} from "../../../base/ids.ts";
import {
  type CommitRequest,
  type GroupRecord,
  type GroupSettings,
  type JoinResult,
  type JoinRequest,
  Shard,
  type SubscribedTopics,
  type SyncResult,
  Operation,
  Waiter,
} from "../coordinator.ts";
import type { Reply } from "../runtime/state_machine.ts";
import { Budget } from "../../../limits/budget.ts";
import { WorkQueue } from "../../../limits/work_queue.ts";
import { ShardMemory } from "../runtime/shard_memory.ts";

const testSettings: Omit<GroupSettings, "memory" | "work" | "execute"> = {
  sessionTimeoutMsMin: 6_000,
  sessionTimeoutMsMax: 1_800_000,
  initialRebalanceDelayMs: 3_000,
  groupMembersMax: 1_000,
  offsetMetadataMax: 4_096,
  offsetsRetentionMs: 7 * 24 * 3_600_000,
  retentionCheckMs: 600_000,
  httpIdleMsMax: 10_000,
  recordBytesMax: 4 * 1024 * 1024,
  // Classic groups do not read the cluster's metadata.
  cluster: {
    index: 0,
    configs: { brokerValue: () => null, brokerNumber: () => 0, groupNumber: () => 0 },
    authorizer: { isEnabled: false, isAllowed: () => true, version: 0 },
    users: { get: () => undefined },
    topicByName: () => undefined,
    topicById: () => undefined,
    logStartOf: () => 0,
    targetOf: () => leaderEpoch(1),
    topicNamesVersion: 0,
    topicNames: () => [],
  },
};

const encoder = new TextEncoder();
const decoder = new TextDecoder();

/** In these tests a subscription is a comma-separated list of topics, and "?" is malformed. */
export function subscription(...topics: string[]): Uint8Array {
  return encoder.encode(topics.join(","));
}

export function bytesOf(text: string): Uint8Array {
  return encoder.encode(text);
}

export function textOf(bytes: Uint8Array): string {
  return decoder.decode(bytes);
}

function readSubscription(bytes: Uint8Array): readonly string[] | null {
  const text = decoder.decode(bytes);
  if (text === "?") return null;
  return text === "" ? [] : text.split(",");
}

/** An in-flight request. `result` is null until it completes. */
export class PendingResult<A> {
  result: A | null = null;
  readonly waiter = new Waiter<A>((_code, result) => {
    this.result = result;
  });
}

export class ShardFixture {
  readonly pool = new Budget(2 ** 40);
  readonly work = new WorkQueue();
  settings: GroupSettings;
  shard: Shard;
  now = 1_000_000;
  /** Far from `now`, so that confusing the two clocks fails a test. */
  wall = 1_700_000_000_000;
  log: GroupRecord[] = [];
  /** The client of the next requests. */
  owner: string | null = null;
  /** Responses wait for `commitLog`. */
  slow = false;
  /** Whether to check the invariants after every operation. */
  checked = true;
  /** The number of records that survive a power failure. */
  durable = 0;
  readonly #uncommitted: Reply[] = [];
  #random = new Random([1, 2, 3, 4], 7);

  readonly #subscribedTopics: SubscribedTopics;

  constructor(
    settings: Partial<GroupSettings> = {},
    subscribedTopics: SubscribedTopics = readSubscription,
  ) {
    this.#subscribedTopics = subscribedTopics;
    this.settings = {
      ...testSettings,
      memory: new ShardMemory(this.pool),
      work: this.work,
      execute: (plan, owner) => this.run(plan, owner),
      ...settings,
    };
    this.shard = this.reload();
  }

  /** Simulates a restart, which loses everything that is not in the log. */
  reload(): Shard {
    this.work.cancel(this.settings.memory);
    const shard = this.replayed();
    this.shard = shard;
    this.run((operation) => shard.finishLoading(operation), null);
    return shard;
  }

  /** Returns a shard that has applied the log but has not finished loading. */
  replayed(): Shard {
    const shard = new Shard(this.settings, this.#random, this.#subscribedTopics);
    for (const record of this.log) shard.apply(record);
    return shard;
  }

  /** Restarts the sequence of generated member ids. */
  reseed(): void {
    this.#random = new Random([1, 2, 3, 4], 7);
  }

  run<T>(plan: (operation: Operation) => T, owner = this.owner): T {
    const operation = new Operation(this.now, this.wall);
    operation.owner = owner;
    const result = plan(operation);
    for (const record of operation.records) {
      this.log.push(record);
      this.shard.apply(record);
    }
    this.#uncommitted.push(...operation.replies);
    if (!this.slow) this.commitLog();
    if (this.checked) this.shard.invariants();
    return result;
  }

  commitLog(): void {
    this.durable = this.log.length;
    for (const reply of this.#uncommitted.splice(0)) reply.deliver(0);
  }

  /** Simulates a power failure that keeps the durable records and `more` of the rest. */
  crash(more: number): void {
    this.log.length = Math.min(this.durable + more, this.log.length);
    this.durable = this.log.length;
    this.#uncommitted.length = 0;
    this.reload();
  }

  /** Advances the clocks in ticks of 100 ms. */
  advance(ms: number): void {
    const end = this.now + ms;
    while (this.now < end) {
      const step = Math.min(100, end - this.now);
      this.now += step;
      this.wall += step;
      this.tick();
    }
  }

  tick(): void {
    this.run((operation) => this.shard.tick(operation), null);
    if (this.shard.sweepDue(this.now)) this.run((operation) => this.shard.sweep(operation), null);
    this.work.tick();
  }

  join(request: Partial<JoinRequest> = {}): PendingResult<JoinResult> {
    const pending = new PendingResult<JoinResult>();
    const fullRequest: JoinRequest = {
      groupId: "g",
      memberId: "",
      instanceId: null,
      caller: { principal: "User:client", clientAddress: "127.0.0.1" },
      clientId: "client",
      clientHost: "/127.0.0.1",
      sessionTimeoutMs: 10_000,
      rebalanceTimeoutMs: 60_000,
      protocolType: "consumer",
      protocols: [{ name: "range", metadata: subscription("t") }],
      reason: "",
      requiresMemberId: true,
      canSkipAssignment: true,
      ...request,
    };
    this.run((operation) => this.shard.join(operation, pending.waiter, fullRequest));
    return pending;
  }

  sync(
    memberId: string,
    generation: number,
    assignments: Record<string, string> = {},
    more: { instanceId?: string; protocolType?: string; protocol?: string } = {},
  ): PendingResult<SyncResult> {
    const pending = new PendingResult<SyncResult>();
    this.run((operation) =>
      this.shard.sync(operation, pending.waiter, {
        groupId: "g",
        memberId,
        generation,
        instanceId: more.instanceId ?? null,
        protocolType: more.protocolType ?? null,
        protocol: more.protocol ?? null,
        assignments: Object.entries(assignments).map(([id, text]) => ({
          memberId: id,
          assignment: bytesOf(text),
        })),
      }),
    );
    return pending;
  }

  heartbeat(
    memberId: string,
    generation: number,
    instanceId: string | null = null,
    groupId = "g",
  ): number {
    return this.run((operation) =>
      this.shard.heartbeat(operation, { groupId, memberId, generation, instanceId }),
    );
  }

  leave(...members: { memberId?: string; instanceId?: string }[]): readonly number[] {
    const leaving = members.map((each) => ({
      memberId: each.memberId ?? "",
      instanceId: each.instanceId ?? null,
      reason: "",
    }));
    return this.run((operation) => this.shard.leave(operation, { groupId: "g", members: leaving }))
      .codes;
  }

  /** Commits an offset, by default for partition 0 of "t". Returns the error code. */
  commit(offset: number, request: Partial<CommitRequest> = {}): number | undefined {
    const fullRequest: CommitRequest = {
      groupId: "g",
      generation: -1,
      memberId: "",
      instanceId: null,
      retentionMs: -1,
      supportsGroupIdNotFound: true,
      topics: [
        {
          name: "t",
          topicId: noTopicId,
          partitions: [
            {
              partition: partitionIndex(0),
              offset: asOffset(offset),
              leaderEpoch: none,
              metadata: "",
            },
          ],
        },
      ],
      ...request,
    };
    return this.run((operation) => this.shard.commit(operation, fullRequest))[0]?.[0];
  }

  committed(topic = "t", partition = 0, groupId = "g"): number | null {
    return (
      this.shard.committed(groupId, topic, noTopicId, partitionIndex(partition))?.offset ?? null
    );
  }

  /** Joins in the two steps of KIP-394. Returns the member id and the second JoinGroup. */
  member(request: Partial<JoinRequest> = {}): { id: string; pending: PendingResult<JoinResult> } {
    const id = this.join(request).result?.memberId ?? "";
    return { id, pending: this.join({ ...request, memberId: id }) };
  }

  /** Creates a stable group of this size. The first member is the leader. */
  stable(
    members: number,
    request: Partial<JoinRequest> = {},
  ): { ids: string[]; generation: number } {
    const joined = Array.from({ length: members }, () => this.member(request));
    for (let waited = 0; joined.some((each) => each.pending.result === null); waited += 100) {
      if (waited > 10 * 60_000) throw new Error("the group did not become stable");
      this.advance(100);
    }
    const ids = joined.map((each) => each.id);
    const generation = joined[0]?.pending.result?.generation ?? -1;
    const leader = joined[0]?.pending.result?.leader ?? "";
    this.sync(leader, generation, Object.fromEntries(ids.map((id) => [id, `parts of ${id}`])));
    for (const id of ids) if (id !== leader) this.sync(id, generation);
    return { ids, generation };
  }

  state(groupId = "g"): string {
    return this.shard.describe(groupId)?.state ?? "Dead";
  }

  members(groupId = "g"): string[] {
    return this.shard.describe(groupId)?.members.map((member) => member.memberId) ?? [];
  }
}
