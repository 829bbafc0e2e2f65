// A KIP-848 group whose members revoke slowly, lose responses, stall past their session timeout and
// restart with either protocol, so the group also migrates in both directions. After the faults,
// every partition must get exactly one owner, and every member a partition.

import {
  ConsumerProtocolAssignment,
  ConsumerProtocolSubscription,
} from "../../../proto/records/consumer_protocol.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { partitionIndex } from "../../../src/base/ids.ts";
import { assignmentOf } from "../../../src/wire/assignment.ts";
import { encodeVersioned } from "../../../src/wire/codec.ts";
import { type Claim, OwnershipModel } from "../checkers/ownership.ts";
import { TopicModel } from "../checkers/topic_model.ts";
import { Client, isOk } from "../client.ts";
import type { SimNode } from "../node/node.ts";
import type { Scenario, Task } from "../scenario.ts";
import { fail } from "../violation.ts";
import { createTopic } from "./topics.ts";

/** The group of a `Member`, and its topic. */
interface Subscription {
  readonly groupId: string;
  readonly topic: string;
  /** The offset that the member commits next. */
  nextOffsetOf(partition: number): number;
}

export const partitionCount = 4;
const allPartitions = Array.from({ length: partitionCount }, (_, index) => partitionIndex(index));
const timeoutMs = 500;
const fencingErrors: readonly number[] = [
  ErrorCode.UNKNOWN_MEMBER_ID,
  ErrorCode.FENCED_MEMBER_EPOCH,
  ErrorCode.FENCED_INSTANCE_ID,
  ErrorCode.UNRELEASED_INSTANCE_ID,
  ErrorCode.GROUP_ID_NOT_FOUND,
];
const rejoinErrors: readonly number[] = [
  ErrorCode.REBALANCE_IN_PROGRESS,
  ErrorCode.ILLEGAL_GENERATION,
  ErrorCode.MEMBER_ID_REQUIRED,
];

export function consumerGroups(scenario: Scenario): void {
  scenario.spawn("consumer group", run(scenario));
}

function* run(scenario: Scenario): Task {
  const { clock } = scenario.cluster;
  const group = { groupId: "migrating", topic: "assigned", nextOffsetOf: () => clock.steps };
  yield* createTopic(scenario, new TopicModel(scenario, group.topic, partitionCount));
  const model = new OwnershipModel(scenario);
  const members = [null, null, "static"].map(
    (instanceId) => new Member(scenario, model, instanceId, group),
  );
  let isDone = false;
  for (const member of members)
    scenario.spawn(
      "consumer",
      member.run(() => isDone),
    );
  yield* scenario.waitFor(() => (scenario.isActive ? "the faults" : null));
  const faultsEnd = clock.steps;
  yield* scenario.waitFor(() => {
    const owned = members.map(({ claims }) =>
      claims.filter(({ until }) => until > faultsEnd).map(({ partition }) => partition),
    );
    const isStable =
      owned.every(({ length }) => length > 0) &&
      owned
        .flat()
        .sort((a, b) => a - b)
        .join() === allPartitions.join();
    return isStable || scenario.mayHaveLostData ? null : `members own ${JSON.stringify(owned)}`;
  });
  isDone = true;
}

export class Member {
  readonly #scenario: Scenario;
  readonly #model: OwnershipModel;
  readonly #client: Client;
  readonly #instanceId: string | null;
  readonly #group: Subscription;
  #mode: "classic" | "uniform" | "range" | "regex" = "uniform";
  #memberId = "";
  /** The member epoch or generation; 0 if the member has to join. */
  #epoch = 0;
  claims: Claim[] = [];

  constructor(
    scenario: Scenario,
    model: OwnershipModel,
    instanceId: string | null,
    group: Subscription,
  ) {
    this.#group = group;
    this.#scenario = scenario;
    this.#model = model;
    this.#client = new Client(scenario);
    this.#instanceId = instanceId;
    this.#restart();
  }

  get #identity() {
    const instanceId = this.#instanceId;
    const { groupId } = this.#group;
    return { groupId, memberId: this.#memberId, instanceId, groupInstanceId: instanceId };
  }

  *run(isDone: () => boolean): Task {
    while (!isDone()) {
      const coordinator = yield* this.#client.findCoordinator(this.#group.groupId);
      for (let isHealthy = true; isHealthy && !isDone();) {
        if (this.#misbehaves(40)) yield* this.#leave(coordinator);
        if (this.#misbehaves(15)) yield* this.#scenario.sleep(2 * timeoutMs);
        yield* this.#commit(coordinator);
        isHealthy = yield* this.#mode === "classic"
          ? this.#pollClassic(coordinator)
          : this.#heartbeat(coordinator);
        yield* this.#scenario.sleep(this.#scenario.random.below(120));
      }
    }
  }

  #misbehaves(perMille: number): boolean {
    return this.#scenario.isActive && this.#scenario.random.chance(perMille);
  }

  #restart(): void {
    this.#mode = this.#scenario.random.pick([
      "classic",
      "classic",
      "uniform",
      "range",
      "regex",
    ] as const);
    this.#memberId = this.#mode === "classic" ? "" : `m${this.#scenario.count("consumerJoins")}`;
    this.#epoch = 0;
    this.claims = [];
  }

  /** Updates the membership after an error, and returns whether the request succeeded. */
  #handle(response: { readonly errorCode: number } | null): boolean {
    if (response && fencingErrors.includes(response.errorCode)) this.#restart();
    if (response && rejoinErrors.includes(response.errorCode)) this.#epoch = 0;
    return isOk(response, ...fencingErrors, ...rejoinErrors);
  }

  #own(partitions: readonly number[]): void {
    this.claims = partitions.map(
      (partition) =>
        this.claims.find((claim) => claim.partition === partition) ??
        this.#model.claim(this.#memberId, partition),
    );
  }

  *#heartbeat(coordinator: SimNode): Task<boolean> {
    const { topic } = this.#group;
    const topicId =
      this.#scenario.cluster.image.topicByName(topic)?.id ?? fail("a topic disappeared");
    const partitions = this.claims.map(({ partition }) => partition);
    const response = yield* this.#client.request(coordinator, "ConsumerGroupHeartbeat", 1, {
      ...this.#identity,
      ...(this.#mode === "regex"
        ? { subscribedTopicRegex: `${topic.slice(0, -2)}.*` }
        : { subscribedTopicNames: [topic], serverAssignor: this.#mode }),
      memberEpoch: this.#epoch,
      rebalanceTimeoutMs: timeoutMs,
      topicPartitions: partitions.length === 0 ? [] : [{ topicId, partitions }],
    });
    if (!response || this.#misbehaves(50) || !this.#handle(response)) return false;
    this.#epoch = response.memberEpoch;
    const assignment = response.assignment ?? fail("a full heartbeat got no assignment");
    // A slow member keeps its previous partitions for another heartbeat.
    if (!this.#misbehaves(400)) this.#own(assignment.topicPartitions[0]?.partitions ?? []);
    return true;
  }

  /** An eager consumer, which gives up all partitions before it joins. */
  *#pollClassic(coordinator: SimNode): Task<boolean> {
    if (this.#epoch > 0)
      return this.#handle(
        yield* this.#client.request(coordinator, "Heartbeat", 3, {
          ...this.#identity,
          generationId: this.#epoch,
        }),
      );
    this.claims = [];
    const { topic } = this.#group;
    const subscription = encodeVersioned(ConsumerProtocolSubscription, 0, {
      topics: [topic],
      userData: null,
      ownedPartitions: [],
      generationId: -1,
      rackId: null,
    });
    const join = yield* this.#client.request(coordinator, "JoinGroup", 5, {
      ...this.#identity,
      sessionTimeoutMs: timeoutMs,
      rebalanceTimeoutMs: timeoutMs,
      protocolType: "consumer",
      protocols: [{ name: "roundrobin", metadata: subscription }],
    });
    if (join?.memberId) this.#memberId = join.memberId;
    if (!join || !this.#handle(join)) return false;
    const { generationId, members } = join;
    const assignments = members.map(({ memberId }, index) => {
      const partitions = allPartitions.filter((partition) => partition % members.length === index);
      return {
        memberId,
        assignment: encodeVersioned(ConsumerProtocolAssignment, 0, {
          assignedPartitions: [{ topic, partitions }],
          userData: null,
        }),
      };
    });
    const sync = yield* this.#client.request(coordinator, "SyncGroup", 3, {
      ...this.#identity,
      generationId,
      assignments,
    });
    if (!sync || !this.#handle(sync)) return false;
    this.#epoch = generationId;
    this.#own(assignmentOf(sync.assignment).map(({ partition }) => partition));
    return true;
  }

  *#commit(coordinator: SimNode): Task {
    if (this.claims.length === 0 || this.#epoch === 0) return;
    const sentAt = this.#scenario.cluster.clock.steps;
    const partitions = this.claims.map(({ partition }) => ({
      partitionIndex: partition,
      committedOffset: this.#group.nextOffsetOf(partition),
    }));
    const response = yield* this.#client.request(coordinator, "OffsetCommit", 9, {
      ...this.#identity,
      generationIdOrMemberEpoch: this.#epoch,
      topics: [{ name: this.#group.topic, partitions }],
    });
    if (
      isOk(
        response?.topics[0]?.partitions[0],
        ErrorCode.STALE_MEMBER_EPOCH,
        ...fencingErrors,
        ...rejoinErrors,
      )
    )
      for (const claim of this.claims) this.#model.onCommit(claim, sentAt);
  }

  *#leave(coordinator: SimNode): Task {
    const isStatic = this.#instanceId !== null;
    if (this.#mode !== "classic")
      yield* this.#client.request(coordinator, "ConsumerGroupHeartbeat", 1, {
        ...this.#identity,
        memberEpoch: isStatic ? -2 : -1,
      });
    else if (!isStatic) yield* this.#client.request(coordinator, "LeaveGroup", 2, this.#identity);
    this.#restart();
  }
}
