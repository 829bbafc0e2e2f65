// Random requests of both group protocols, with shared IDs and timeouts, must not reach an assertion.

import { expect, test } from "bun:test";
import { SimRandom } from "../random.ts";
import { describe, heartbeat, start } from "./consumer_group_requests.ts";
import { joinRequest, subscription } from "./group_requests.ts";
import { begin } from "./transaction_requests.ts";

test.each([1, 2, 3])("groups: members of both protocols in random order (seed %d)", (seed) => {
  const random = new SimRandom(seed);
  const node = start({
    "group.max.size": random.pick(["2", "100"]),
    "group.initial.rebalance.delay.ms": random.pick(["0", "3000"]),
    "offsets.retention.minutes": "1",
    "offsets.retention.check.interval.ms": "1000",
  });
  const types = new Set<string>();
  let joins: ReturnType<typeof node.send>[] = [];
  const known = [{ memberId: "a", generationId: 1 }];
  for (let step = 0; step < 1000; step += 1) {
    const { memberId, generationId } = random.pick(known.slice(-3));
    const instanceId = random.pick([null, null, null, "x", "y", ""]);
    const member = { groupId: "g", memberId, generationId, groupInstanceId: instanceId };
    const rebalanceTimeoutMs = random.pick([-1, 0, 1000, 60_000]);
    const protocols = Array.from({ length: random.below(4) }, () => ({
      name: random.pick(["range", "range", "sticky", ""]),
      metadata: subscription,
    }));
    const join = (id: string) => {
      const request = joinRequest({ ...member, memberId: id, protocols, rebalanceTimeoutMs });
      joins.push(node.send("JoinGroup", 5, request));
    };
    const consumerId = random.pick(["a", "a", "b", memberId]);
    random.pick<() => unknown>([
      () => join(""),
      () => join(memberId),
      () => join(memberId),
      () => begin(node, "SyncGroup", 4, member),
      () => begin(node, "Heartbeat", 4, member),
      () =>
        begin(node, "LeaveGroup", 5, { groupId: "g", members: [member, { memberId: consumerId }] }),
      () => begin(node, "DeleteGroups", 2, { groupsNames: ["g"] }),
      () => heartbeat(node, consumerId, { instanceId, rebalanceTimeoutMs }),
      () => heartbeat(node, consumerId, { instanceId, memberEpoch: random.pick([-1, -2]) }),
      () => node.tick(random.pick([10, 1000, 7000, 70_000])),
    ])();
    node.runUntilIdle();
    joins = joins.filter((call) => {
      const response = node.responseTo<(typeof known)[number]>(call);
      if (response?.memberId) known.push(response);
      return response === undefined;
    });
    for (const { type } of node.node.broker.groups.summaries()) types.add(type);
  }
  expect(types).toEqual(new Set(["classic", "consumer"]));
  for (let i = 0; i < 5; i += 1) node.tick(400_000);
  expect(joins.filter((call) => node.responseTo(call) === undefined)).toEqual([]);
  expect(describe(node)?.members).toEqual([]);
  expect(node.node.broker.groups.summaries()).toEqual([]);
});
