// Checks a group against a simple model. Consumers join, sync, commit, leave and crash while time
// passes, and power failures lose any suffix of the uncommitted records.

import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { none, noTopicId, offset, partitionIndex } from "../../../base/ids.ts";
import type { GroupRecord, JoinResult, SyncResult } from "../coordinator.ts";
import { type PendingResult, subscription, textOf, ShardFixture } from "./fixture.ts";

const partitions = 4;
/** A generous test timeout for busy machines. */
const longMs = 120_000;

type Step =
  | { readonly kind: "advance" | "leave" | "crash"; readonly client: number }
  | { readonly kind: "commit"; readonly client: number; readonly partition: number }
  | { readonly kind: "pass"; readonly ms: number }
  /** All consumers make progress for several seconds. */
  | { readonly kind: "stabilize" }
  | { readonly kind: "commit-log" }
  | { readonly kind: "power-cut"; readonly more: number }
  | { readonly kind: "replay" };

const client = fc.nat(3);
const step: fc.Arbitrary<Step> = fc.oneof(
  { weight: 12, arbitrary: fc.record({ kind: fc.constant("advance" as const), client }) },
  {
    weight: 6,
    arbitrary: fc.record({
      kind: fc.constant("commit" as const),
      client,
      partition: fc.nat(partitions - 1),
    }),
  },
  {
    weight: 1,
    arbitrary: fc.record({ kind: fc.constantFrom("leave" as const, "crash" as const), client }),
  },
  {
    weight: 6,
    arbitrary: fc.record({
      kind: fc.constant("pass" as const),
      ms: fc.constantFrom(100, 1_000, 3_000, 7_000, 11_000),
    }),
  },
  { weight: 3, arbitrary: fc.constant({ kind: "stabilize" as const }) },
  { weight: 4, arbitrary: fc.constant({ kind: "commit-log" as const }) },
  { weight: 1, arbitrary: fc.record({ kind: fc.constant("power-cut" as const), more: fc.nat(4) }) },
  { weight: 1, arbitrary: fc.constant({ kind: "replay" as const }) },
);

interface Ownership {
  readonly generation: number;
  readonly parts: readonly number[];
}

/** The client side of the protocol, which takes one step at a time. */
class Consumer {
  readonly instanceId: string | null;
  memberId = "";
  join: PendingResult<JoinResult> | null = null;
  sync: PendingResult<SyncResult> | null = null;
  joined: JoinResult | null = null;
  ownership: Ownership | null = null;

  constructor(instanceId: string | null) {
    this.instanceId = instanceId;
  }

  reset(): void {
    this.memberId = "";
    this.join = null;
    this.sync = null;
    this.joined = null;
    this.ownership = null;
  }

  /** The coordinator crashed, so in-flight requests get no response. */
  disconnect(): void {
    this.join = null;
    this.sync = null;
    this.joined = null;
  }
}

class World {
  readonly fixture = new ShardFixture({ groupMembersMax: 3 });
  readonly consumers = [
    new Consumer(null),
    new Consumer(null),
    new Consumer("static"),
    new Consumer(null),
  ];
  /** Generation -> partition -> the consumer that was assigned it. */
  readonly owners = new Map<number, Map<number, string>>();
  newest = 0;
  /**
   * Partition -> offsets that OffsetFetch may return: the last acknowledged and those in flight.
   */
  readonly possible = new Map<number, Set<number>>();
  next = 1;

  constructor() {
    this.fixture.slow = true;
  }

  run(step: Step): void {
    switch (step.kind) {
      case "advance":
        return this.advance(this.consumer(step.client));
      case "commit":
        return this.commit(this.consumer(step.client), step.partition);
      case "leave": {
        const consumer = this.consumer(step.client);
        if (consumer.memberId !== "") this.fixture.leave({ memberId: consumer.memberId });
        return consumer.reset();
      }
      case "crash":
        return this.consumer(step.client).reset();
      case "pass":
        return this.fixture.advance(step.ms);
      case "stabilize":
        for (let i = 0; i < 8; i += 1) {
          for (const each of this.consumers) this.advance(each);
          this.fixture.advance(1_000);
          this.fixture.commitLog();
        }
        return;
      case "commit-log":
        return this.fixture.commitLog();
      case "power-cut":
        this.fixture.crash(step.more);
        for (const each of this.consumers) each.disconnect();
        return;
      case "replay":
        return this.replay();
    }
  }

  consumer(at: number): Consumer {
    const consumer = this.consumers[at];
    if (consumer === undefined) throw new Error("no such consumer");
    return consumer;
  }

  advance(consumer: Consumer): void {
    if (consumer.join !== null) return this.onJoinResult(consumer, consumer.join.result);
    if (consumer.sync !== null) return this.onSyncResult(consumer, consumer.sync.result);
    if (consumer.joined !== null) {
      const { generation, members } = consumer.joined;
      const assignments: Record<string, string> = {};
      for (const [at, member] of members.entries()) {
        assignments[member.memberId] = Array.from({ length: partitions }, (_, part) => part)
          .filter((part) => part % members.length === at)
          .join(",");
      }
      const more = consumer.instanceId === null ? {} : { instanceId: consumer.instanceId };
      consumer.sync = this.fixture.sync(consumer.memberId, generation, assignments, more);
      return;
    }
    if (consumer.ownership !== null) {
      const code = this.fixture.heartbeat(
        consumer.memberId,
        consumer.ownership.generation,
        consumer.instanceId,
      );
      if (code === 0) return;
      consumer.ownership = null;
      if (code !== 27) consumer.reset();
    }
    consumer.join = this.fixture.join({
      memberId: consumer.memberId,
      instanceId: consumer.instanceId,
      protocols: [{ name: "range", metadata: subscription("t") }],
      rebalanceTimeoutMs: 8_000,
    });
  }

  onJoinResult(consumer: Consumer, result: JoinResult | null): void {
    if (result === null) return;
    consumer.join = null;
    if (result.code === 79) consumer.memberId = result.memberId;
    else if (result.code !== 0) consumer.reset();
    else {
      consumer.memberId = result.memberId;
      consumer.joined = result;
    }
  }

  onSyncResult(consumer: Consumer, result: SyncResult | null): void {
    if (result === null) return;
    const generation = consumer.joined?.generation ?? -1;
    consumer.sync = null;
    consumer.joined = null;
    if (result.code !== 0) {
      if (result.code !== 27) consumer.reset();
      return;
    }
    const text = textOf(result.assignment);
    consumer.ownership = { generation, parts: text === "" ? [] : text.split(",").map(Number) };
    this.newest = Math.max(this.newest, generation);
    const owners = this.owners.get(generation) ?? new Map<number, string>();
    this.owners.set(generation, owners);
    for (const part of consumer.ownership.parts) {
      const owner = owners.get(part);
      // A restarted static member inherits its previous assignment.
      const isOwner =
        owner === undefined || owner === consumer.memberId || owner === consumer.instanceId;
      expect([part, isOwner]).toEqual([part, true]);
      owners.set(part, consumer.instanceId ?? consumer.memberId);
    }
  }

  commit(consumer: Consumer, partition: number): void {
    const ownership = consumer.ownership;
    if (ownership === null || !ownership.parts.includes(partition)) return;
    const value = this.next++;
    const code = this.fixture.run((operation) => {
      const codes = this.fixture.shard.commit(operation, {
        groupId: "g",
        generation: ownership.generation,
        memberId: consumer.memberId,
        instanceId: consumer.instanceId,
        retentionMs: -1,
        supportsGroupIdNotFound: true,
        topics: [
          {
            name: "t",
            topicId: noTopicId,
            partitions: [
              {
                partition: partitionIndex(partition),
                offset: offset(value),
                leaderEpoch: none,
                metadata: "",
              },
            ],
          },
        ],
      });
      if (codes[0]?.[0] === 0) {
        const possible = this.possible.get(partition) ?? new Set<number>();
        this.possible.set(partition, possible.add(value));
        operation.replies.push({
          deliver: () => {
            for (const older of possible) if (older < value) possible.delete(older);
            this.acked.set(partition, value);
          },
        });
      }
      return codes[0]?.[0];
    });
    if (code === 0) expect(ownership.generation).toBeGreaterThanOrEqual(this.newest);
  }

  readonly acked = new Map<number, number>();

  /** Checks that replaying the log reproduces the shard's durable state. */
  replay(): void {
    const records = [...this.fixture.replayed().liveRecords()];
    expect(byKey(records)).toEqual(byKey([...this.fixture.shard.liveRecords()]));
  }

  check(): void {
    for (let part = 0; part < partitions; part += 1) {
      const committed = this.fixture.committed("t", part);
      const acked = this.acked.get(part);
      if (acked !== undefined) expect(committed ?? -1).toBeGreaterThanOrEqual(acked);
      if (committed !== null) expect(this.possible.get(part)?.has(committed)).toBe(true);
    }
  }
}

function byKey(records: readonly GroupRecord[]): [string, GroupRecord][] {
  const key = (record: GroupRecord): string =>
    "topic" in record ? `${record.topic}-${record.partition}` : "";
  return records
    .map((record): [string, GroupRecord] => [`${record.group}/${key(record)}`, record])
    .sort(([a], [b]) => (a < b ? -1 : 1));
}

test(
  "coordinator: partitions have one owner, and commits are never lost or accepted from old generations",
  async () => {
    let stable = 0;
    let commits = 0;
    await fc.assert(
      fc.property(fc.array(step, { minLength: 20, maxLength: 220, size: "max" }), (steps) => {
        const world = new World();
        for (const each of steps) {
          world.run(each);
          world.check();
        }
        world.fixture.commitLog();
        world.replay();
        world.check();
        stable += world.owners.size;
        commits += world.acked.size;
      }),
      { numRuns: 150 },
    );
    // Check that the histories exercise assignments and commits.
    expect(stable).toBeGreaterThan(100);
    expect(commits).toBeGreaterThan(50);
  },
  longMs,
);

test(
  "coordinator: the same steps give the same records (random histories, twice)",
  async () => {
    await fc.assert(
      fc.property(fc.array(step, { maxLength: 100 }), (steps) => {
        const one = new World();
        const two = new World();
        for (const each of steps) {
          one.run(each);
          two.run(each);
        }
        expect(one.fixture.log).toEqual(two.fixture.log);
      }),
      { numRuns: 100 },
    );
  },
  longMs,
);
