// A consumer group on the classic protocol. Members join, heartbeat and commit, and at random they
// leave, or stall past their session timeout. After the faults, the group must become stable.

import { ErrorCode } from "../../../src/base/error_code.ts";
import { GroupModel } from "../checkers/group_model.ts";
import { Client, isOk } from "../client.ts";
import type { SimNode } from "../node/node.ts";
import type { Scenario, Task } from "../scenario.ts";
import { fetchCommitted } from "./offsets.ts";

const groupId = "rebalancing";
const sessionTimeoutMs = 500;
const rejoinErrors = [
  ErrorCode.REBALANCE_IN_PROGRESS,
  ErrorCode.ILLEGAL_GENERATION,
  ErrorCode.UNKNOWN_MEMBER_ID,
  ErrorCode.MEMBER_ID_REQUIRED,
];

export function groups(scenario: Scenario): void {
  const model = new GroupModel(scenario);
  const members = Array.from(
    { length: 2 + scenario.random.below(2) },
    () => new Member(scenario, model),
  );
  let hasStabilized = false;
  const isDone = (): boolean => {
    hasStabilized ||=
      !scenario.isActive &&
      members.every(
        ({ generationId }) => generationId > 0 && generationId === members[0]?.generationId,
      ) &&
      new Set(members.flatMap(({ partitions }) => partitions)).size ===
        scenario.topic.partitions.length;
    return hasStabilized;
  };
  for (const member of members) scenario.spawn("group member", member.run(isDone));
}

class Member {
  readonly #scenario: Scenario;
  readonly #model: GroupModel;
  readonly #client: Client;
  #memberId = "";
  /** -1 while the member has no assignment. */
  generationId = -1;
  partitions: readonly number[] = [];

  constructor(scenario: Scenario, model: GroupModel) {
    this.#scenario = scenario;
    this.#model = model;
    this.#client = new Client(scenario);
  }

  *run(isDone: () => boolean): Task {
    while (!isDone()) {
      const coordinator = yield* this.#client.findCoordinator(groupId);
      // A member keeps its generation across a coordinator failover.
      for (let isHealthy = true; isHealthy && !isDone();) {
        isHealthy = yield* this.generationId < 0
          ? this.#join(coordinator)
          : this.#poll(coordinator);
        yield* this.#scenario.sleep(this.#scenario.random.below(isHealthy ? 200 : 50));
      }
    }
  }

  /** Updates the membership after an error, and returns whether the request succeeded. */
  #handle(result: { readonly errorCode: number } | null | undefined): boolean {
    if (result?.errorCode === ErrorCode.UNKNOWN_MEMBER_ID) this.#memberId = "";
    if (rejoinErrors.some((code) => code === result?.errorCode)) this.generationId = -1;
    return isOk(result, ...rejoinErrors);
  }

  *#join(coordinator: SimNode): Task<boolean> {
    const { topic, random } = this.#scenario;
    const join = yield* this.#client.request(coordinator, "JoinGroup", 5, {
      groupId,
      memberId: this.#memberId,
      sessionTimeoutMs,
      rebalanceTimeoutMs: sessionTimeoutMs,
      protocolType: "simulated",
      protocols: [{ name: "random" }],
    });
    if (join?.errorCode === ErrorCode.MEMBER_ID_REQUIRED) this.#memberId = join.memberId;
    if (!join || !this.#handle(join)) return false;
    const { generationId, memberId, members } = join;
    // Only the group leader receives the member list. An assignment is one byte per partition.
    const owners = topic.partitions.map(() => random.below(members.length));
    const assignments = members.map((member, index) => ({
      memberId: member.memberId,
      assignment: Uint8Array.from(
        [...owners.keys()].filter((partition) => owners[partition] === index),
      ),
    }));
    const sync = yield* this.#client.request(coordinator, "SyncGroup", 3, {
      groupId,
      generationId,
      memberId,
      assignments,
    });
    if (!sync || !this.#handle(sync)) return false;
    this.generationId = generationId;
    this.partitions = [...sync.assignment];
    this.#model.onSync(generationId, memberId, this.partitions);
    for (const partition of random.sample(this.partitions, 3)) {
      const offset = yield* fetchCommitted(
        this.#client,
        coordinator,
        groupId,
        topic.name,
        partition,
      );
      if (offset !== null) this.#model.onOffsetFetch(generationId, partition, offset);
    }
    return true;
  }

  *#poll(coordinator: SimNode): Task<boolean> {
    const { random, isActive, topic, cluster } = this.#scenario;
    const { generationId } = this;
    const member = { groupId, memberId: this.#memberId };
    if (isActive && random.chance(30)) {
      this.generationId = -1;
      this.#memberId = "";
      return this.#handle(yield* this.#client.request(coordinator, "LeaveGroup", 2, member));
    }
    if (isActive && random.chance(30)) yield* this.#scenario.sleep(2 * sessionTimeoutMs);
    for (const partitionIndex of random.sample(this.partitions, 1)) {
      const generationAtSend = this.#model.generation;
      const committedOffset = cluster.clock.steps;
      const response = yield* this.#client.request(coordinator, "OffsetCommit", 8, {
        ...member,
        generationIdOrMemberEpoch: generationId,
        topics: [{ name: topic.name, partitions: [{ partitionIndex, committedOffset }] }],
      });
      if (!this.#handle(response?.topics[0]?.partitions[0])) return false;
      this.#model.onCommit(generationId, partitionIndex, committedOffset, generationAtSend);
    }
    return this.#handle(
      yield* this.#client.request(coordinator, "Heartbeat", 3, { ...member, generationId }),
    );
  }
}
