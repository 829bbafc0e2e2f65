import { expect, test } from "bun:test";
import type { Session } from "../session.ts";
import { collectLagTotals } from "./lag_totals.ts";

const nodes = [1, 2, 3];

/** Node n coordinates the group gn, which reads the topic tn, and the queue qn. */
function responseOf(node: number, api: string): unknown {
  const topics = nodes.map((each) => ({
    name: `t${each}`,
    partitionCount: 1,
    partitions: [{ partition: 0, end: 10, gaps: [] }],
    problems: [],
  }));
  const committed = [
    { name: `t${node}`, partitions: [{ partitionIndex: 0, committedOffset: node }] },
  ];
  const progress = [{ topic: `t${node}`, partition: 0, startOffset: 0, lag: node }];
  return {
    ListGroups: { groups: [{ groupId: `g${node}` }, { groupId: `q${node}` }] },
    OffsetFetch: { groups: [{ groupId: `g${node}`, errorCode: 0, topics: committed }] },
    ListQueues: { groups: [{ groupId: `q${node}`, partitions: progress }] },
    DescribeBacklog: { topics },
  }[api];
}

test("lag totals: the groups and queues of all nodes take three round trips together", async () => {
  const held: (() => void)[] = [];
  const session = {
    gateway: { nodeId: 1 },
    isAllowed: () => true,
    retain() {},
    newestVersion: () => 0,
    findVisibleTopic: () => ({ slots: [0] }),
    request: async () => ({ brokers: nodes.map((brokerId) => ({ brokerId })) }),
    requestAt: (node: number, api: string) =>
      new Promise((resolve) => held.push(() => resolve(responseOf(node, api)))),
  } as unknown as Session;
  const groups = nodes.flatMap((node) => [
    { group: `g${node}`, type: "classic", state: "Empty", protocol: "consumer" },
    { group: `q${node}`, type: "share", state: "Empty", protocol: "share" },
  ]);
  const totals = collectLagTotals(session, groups);
  let tripCount = 0;
  for (await Bun.sleep(0); held.length > 0; await Bun.sleep(0)) {
    tripCount += 1;
    for (const respond of held.splice(0)) respond();
  }
  const lags = Array.from(await totals, ([group, { records }]) => [group, records]);
  expect(Object.fromEntries(lags)).toEqual({ g1: 9, g2: 8, g3: 7, q1: 1, q2: 2, q3: 3 });
  expect(tripCount).toBe(3);
});
