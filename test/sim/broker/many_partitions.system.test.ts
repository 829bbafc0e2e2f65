// The metadata cost of a failover. Leaders batch their changes by time, so the number of entries is
// only repeatable on a virtual clock.

import { expect, test } from "bun:test";
import type { DescribeQuorumResponse } from "../../../proto/kafka/55_describe_quorum.ts";
import { OperatedCluster } from "./operations_fixture.ts";

test("failover: 3,000 partitions change leaders and ISRs in a few metadata entries", () => {
  const cluster = new OperatedCluster(3);
  const countEntries = (): number =>
    cluster.node(1).request<DescribeQuorumResponse>("DescribeQuorum", 2, {
      topics: [{ topicName: "__cluster_metadata", partitions: [{ partitionIndex: 0 }] }],
    })?.topics[0]?.partitions[0]?.highWatermark ?? Number.NaN;
  cluster.createTopic("t", 3000);
  cluster.runUntilIdle();
  cluster.fill(1, 10);
  const before = countEntries();
  cluster.kill(3);
  cluster.fence(3);
  cluster.tick(500);
  cluster.fill(1, 10);
  cluster.tick(2000, 50);
  expect(countEntries() - before).toBeWithin(1, 30);
});
