import { expect, test } from "bun:test";
import { FakeCluster } from "../../../test/harness/servers/fake_cluster.ts";
import { oversizedBatchCode } from "../../contracts/operations/batch_limits.ts";
import { Network, networkOptionsOf } from "../network/network.ts";
import { describeOversizedBatch } from "./health.ts";

test("health: an oversized batch is found whatever the wording of its message", async () => {
  await using cleanup = new AsyncDisposableStack();
  const cluster = new FakeCluster(1, 1, () => 0.5);
  cleanup.defer(() => cluster.stop());
  const network = new Network(networkOptionsOf({ bootstrap: cluster.addresses }));
  cleanup.defer(() => network.close());
  const reasonAt = (partition: string, offset: number) =>
    describeOversizedBatch(network, 0, partition, offset);
  await network.cluster([]);
  expect(await reasonAt("t/0", 5)).toBeNull();

  const message = "any words";
  const reasons = [
    { code: oversizedBatchCode, severity: "unavailable", node: 0, message, remedy: "" },
  ] as const;
  const oversizedBatches = [3, 7].map((offset) => ({
    partition: "t/0",
    offset,
    reason: `batch ${offset}`,
  }));
  cluster.health = { reasons, oversizedBatches };
  expect(await reasonAt("t/0", 5)).toBe("batch 3");
  expect(await reasonAt("t/0", 7)).toBe("batch 7");
  expect(await reasonAt("t/0", 2)).toBeNull();
  expect(await reasonAt("t/1", 5)).toBeNull();

  cluster.health = { reasons };
  expect(await reasonAt("t/0", 5)).toBe(message);
});
