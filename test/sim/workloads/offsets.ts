// Consumers without group membership that commit increasing offsets and read them back.

import { awaitConvergence } from "../checkers/convergence.ts";
import { Client, isOk } from "../client.ts";
import type { SimNode } from "../node/node.ts";
import type { Scenario, Task } from "../scenario.ts";
import { fail } from "../violation.ts";

export function offsets(scenario: Scenario): void {
  for (const groupId of ["simple-1", "simple-2"])
    scenario.spawn(`offsets of ${groupId}`, run(scenario, groupId));
}

/** Returns the committed offset, -1 if there is none, or null after an error. */
export function* fetchCommitted(
  client: Client,
  coordinator: SimNode,
  groupId: string,
  topic: string,
  partition: number,
): Task<number | null> {
  const groups = [{ groupId, topics: [{ name: topic, partitionIndexes: [partition] }] }];
  const group = (yield* client.request(coordinator, "OffsetFetch", 8, { groups }))?.groups[0];
  const result = group?.topics[0]?.partitions[0];
  return isOk(group) && result && isOk(result) ? result.committedOffset : null;
}

function* run(scenario: Scenario, groupId: string): Task {
  const client = new Client(scenario);
  const { name } = scenario.topic;
  let lastSent = -1;
  let lastAcknowledged = -1;

  function* readBack(coordinator: SimNode, mayBeStale: boolean): Task<boolean> {
    const offset = yield* fetchCommitted(client, coordinator, groupId, name, 0);
    if (offset === null) return false;
    if (offset > lastSent) fail(`${groupId}: offset ${offset} was never committed`);
    scenario.checkDurable(
      mayBeStale || offset >= lastAcknowledged,
      () => `${groupId}: the committed offset fell from ${lastAcknowledged} to ${offset}`,
    );
    return true;
  }

  while (scenario.isActive || lastAcknowledged < lastSent) {
    const coordinator = yield* client.findCoordinator(groupId);
    yield* readBack(coordinator, scenario.allowsStaleReads);
    const topics = [{ name, partitions: [{ partitionIndex: 0, committedOffset: ++lastSent }] }];
    const response = yield* client.request(coordinator, "OffsetCommit", 8, { groupId, topics });
    if (isOk(response?.topics[0]?.partitions[0])) {
      lastAcknowledged = lastSent;
      scenario.count("offsetCommits");
    }
    yield* scenario.think(scenario.isActive ? 6 : 1);
  }
  yield* awaitConvergence(scenario);
  while (!(yield* readBack(yield* client.findCoordinator(groupId), false))) yield* scenario.think();
}
