// HTTP workers lease partitions of a group, and acknowledge, release or abandon them. A Kafka consumer
// of either protocol joins and leaves the same group. The workers send what the gateway sends to the
// coordinator. They fetch nothing, and treat the log as endless.
//
//   H1  A partition has at most one live lease, and no Kafka consumer owns it meanwhile.
//   H2  The committed offset never passes a record that no worker has acknowledged.
//   H3  The acknowledgment of a live lease succeeds, and its records are never leased again.
//   H4  After the faults, every partition is leased again, and the idle member leaves the group.

import { LeaseAction } from "../../../proto/records/lease_partitions.ts";
import { elementAt } from "../../../src/base/arrays.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { type LeaseRequest, shardOf } from "../../../src/core/coordinator/coordinator.ts";
import { OwnershipModel } from "../checkers/ownership.ts";
import { TopicModel } from "../checkers/topic_model.ts";
import { Client, isOk } from "../client.ts";
import { wallClockStartMs } from "../node/node.ts";
import type { Scenario, Task } from "../scenario.ts";
import { fail } from "../violation.ts";
import { Member, partitionCount } from "./consumer_groups.ts";
import { createTopic } from "./topics.ts";

const groupId = "workers";
const topic = "polled";
const workerCount = 3;

type Ranges = LeaseRequest["partitions"];

class Progress {
  /** The end of the records that a worker or the consumer has processed. */
  processed = 0;
  /** The highest end whose acknowledgment has succeeded. */
  confirmed = 0;
  isLeasedAfterFaults = false;
}

interface Group {
  readonly scenario: Scenario;
  readonly owners: OwnershipModel;
  readonly partitions: readonly Progress[];
}

export function httpPolls(scenario: Scenario): void {
  scenario.spawn("http polls", run(scenario));
}

function* run(scenario: Scenario): Task {
  yield* createTopic(scenario, new TopicModel(scenario, topic, partitionCount));
  const partitions = Array.from({ length: partitionCount }, () => new Progress());
  const group = { scenario, owners: new OwnershipModel(scenario), partitions };
  const consumer = new Member(scenario, group.owners, null, {
    groupId,
    topic,
    nextOffsetOf: (partition) => (elementAt(partitions, partition).processed += 1),
  });
  scenario.spawn(
    "consumer among workers",
    consumer.run(() => !scenario.isActive),
  );
  // A lease lasts longer by as much as a clock is set back (ADR 53), which can be minutes here.
  const canFinish = !scenario.parameters.faults.includes("clockJump");
  const isDone = () =>
    !scenario.isActive && (!canFinish || partitions.every((each) => each.isLeasedAfterFaults));
  for (let i = 0; i < workerCount; i += 1)
    scenario.spawn("H4: http worker", new Worker(group).run(isDone));
  yield* scenario.waitFor(() => (isDone() ? null : "the workers"));
  if (canFinish) scenario.spawn("H4: idle member", awaitEmpty(scenario));
}

function* awaitEmpty(scenario: Scenario): Task {
  const client = new Client(scenario);
  for (;;) {
    yield* scenario.sleep(200);
    const coordinator = yield* client.findCoordinator(groupId);
    const request = { groupIds: [groupId] };
    const response = yield* client.request(coordinator, "ConsumerGroupDescribe", 1, request);
    const group = response?.groups[0];
    if (group?.errorCode === ErrorCode.GROUP_ID_NOT_FOUND) return;
    if (isOk(group) && group?.members.length === 0) return;
  }
}

class Worker {
  readonly #group: Group;
  readonly #scenario: Scenario;
  readonly #client: Client;

  constructor(group: Group) {
    this.#group = group;
    this.#scenario = group.scenario;
    this.#client = new Client(group.scenario);
  }

  *run(isDone: () => boolean): Task {
    const scenario = this.#scenario;
    while (!isDone()) {
      yield* this.#poll();
      // Sometimes all workers pause for long enough that their member leaves.
      yield* scenario.think(this.#misbehaves(60) ? 15 : 1);
    }
  }

  #misbehaves(perMille: number): boolean {
    return this.#scenario.isActive && this.#scenario.random.chance(perMille);
  }

  *#poll(): Task {
    const { random } = this.#scenario;
    const { free } = (yield* this.#request({ action: LeaseAction.list })) ?? { free: [] };
    for (const { partition, offset } of free) {
      const { processed } = this.#progressOf(partition);
      if (offset > processed)
        fail(`H2: ${topic}/${partition} is committed at ${offset}, and processed to ${processed}`);
    }
    const ranges = free.slice(0, 1 + random.below(2)).map(({ partition, offset: start }) => ({
      partition,
      start,
      end: start < 0 ? 0 : start + 1 + random.below(5),
    }));
    if (ranges.length === 0) return;
    // The fetch.
    if (this.#misbehaves(500)) yield* this.#scenario.think();
    // A poll skips to the first offset, and over aborted records.
    if (ranges.every(({ start }) => start >= 0) && !this.#misbehaves(100))
      return yield* this.#lease(ranges);
    this.#process(ranges);
    yield* this.#request({ action: LeaseAction.skip, partitions: ranges });
  }

  *#lease(partitions: Ranges): Task {
    const scenario = this.#scenario;
    const token = `${scenario.count("leaseRequests")}`.padStart(16, "0");
    const leaseMs = scenario.random.pick([30, 200, 700]);
    const confirmed = partitions.map(({ partition }) => this.#progressOf(partition).confirmed);
    const request = { action: LeaseAction.lease, token, leaseMs, partitions };
    let lease = yield* this.#request(request);
    // The router repeats a request whose response was lost.
    if (lease === null || this.#misbehaves(50)) lease = yield* this.#request(request);
    if (lease === null)
      return void (yield* this.#request({ action: LeaseAction.release, token, partitions }));
    if (!lease.isApplied) return void scenario.count("leaseConflicts");
    scenario.count("leases");
    for (const [i, { partition, start }] of partitions.entries()) {
      scenario.checkDurable(
        start >= elementAt(confirmed, i),
        () => `H3: ${topic}/${partition} is leased at ${start}, which was acknowledged`,
      );
      this.#progressOf(partition).isLeasedAfterFaults ||= !scenario.isActive;
    }
    yield* this.#hold(token, partitions, lease.expiresAt, leaseMs);
    if (this.#misbehaves(100)) return void scenario.count("leasesAbandoned");
    if (this.#misbehaves(100))
      return void (yield* this.#request({ action: LeaseAction.release, token, partitions }));
    yield* this.#acknowledge(token, partitions, lease.expiresAt);
  }

  /** The worker owns its partitions for as long as it works and its lease is live. */
  *#hold(token: string, ranges: Ranges, expiresAt: number, leaseMs: number): Task {
    const { cluster, random } = this.#scenario;
    const { owners } = this.#group;
    const claims = ranges.map(({ partition }) => owners.claim(`H1 lease ${token}`, partition));
    const end = cluster.clock.now + random.below(this.#misbehaves(300) ? 1.5 * leaseMs : 20);
    for (;;) {
      if (this.#isLive(expiresAt))
        for (const claim of claims) owners.onCommit(claim, cluster.clock.steps);
      if (cluster.clock.now >= end) return;
      yield* this.#scenario.sleep(20);
    }
  }

  *#acknowledge(token: string, partitions: Ranges, expiresAt: number): Task {
    const scenario = this.#scenario;
    this.#process(partitions);
    const request = { action: LeaseAction.acknowledge, token, partitions };
    const response = (yield* this.#request(request)) ?? (yield* this.#request(request));
    if (response === null) return;
    scenario.count(response.isApplied ? "leasesAcknowledged" : "leasesExpired");
    scenario.checkDurable(
      response.isApplied || !this.#isLive(expiresAt) || scenario.allowsStaleReads,
      () => `H3: the acknowledgment of live lease ${token} was rejected`,
    );
    for (const { partition, end } of response.isApplied ? partitions : []) {
      const progress = this.#progressOf(partition);
      progress.confirmed = Math.max(progress.confirmed, end);
    }
  }

  /** Whether no node's clock has reached the time yet. */
  #isLive(expiresAt: number): boolean {
    const { clock, nodes } = this.#scenario.cluster;
    const skewMs = Math.max(...nodes.map(({ wallSkewMsMax }) => wallSkewMsMax));
    return wallClockStartMs + clock.now + skewMs < expiresAt;
  }

  #process(ranges: Ranges): void {
    for (const { partition, end } of ranges) {
      const progress = this.#progressOf(partition);
      progress.processed = Math.max(progress.processed, end);
    }
  }

  #progressOf(partition: number): Progress {
    return elementAt(this.#group.partitions, partition);
  }

  /** Returns null after a failure. The request may reach a deposed coordinator. */
  *#request(fields: Partial<LeaseRequest>) {
    const { image } = this.#scenario.cluster;
    const topicId = image.topicByName(topic)?.id ?? fail("a topic disappeared");
    const shard = shardOf(groupId, image.topicByName("__consumer_offsets")?.slots.length ?? 1);
    const node = this.#client.guessLeader("__consumer_offsets", shard);
    const request = { groupId, topic, topicId, ...fields };
    const response = yield* this.#client.request(node, "LeasePartitions", 0, request);
    return isOk(response) ? response : null;
  }
}
