// Admin requests whose first response is lost.

import { expect, spyOn, test } from "bun:test";
import { UnreachableError } from "../../../src/client/client.ts";
import type { Network } from "../../../src/client/network/network.ts";
import { Admin } from "../../../src/client/admin/admin.ts";
import { openNetwork } from "../../harness/kafka/transactional_producer.ts";
import { Server } from "../../harness/servers/server.ts";

/** Lets the only node execute the next request, and then reports a broken connection. */
async function loseNextResponse(network: Network): Promise<void> {
  const connection = await network.controller();
  const spy = spyOn(connection, "request").mockImplementation(async (...args) => {
    spy.mockRestore();
    await connection.request(...args);
    throw new UnreachableError(connection.address, "closed the connection");
  });
}

test("client: a retry does not report its own first attempt as a conflict", async () => {
  await using cleanup = new AsyncDisposableStack();
  const server = cleanup.adopt(await Server.start({}), (each) => each.dispose());
  const network = cleanup.adopt(openNetwork([server.address]), (each) => each.close());
  const admin = new Admin(network);
  const retried = (run: () => Promise<unknown>) =>
    loseNextResponse(network).then(run).catch(String);
  const topic = { name: "t", partitions: 2, configs: { "retention.ms": "5000" } };

  expect(await retried(() => admin.createTopic(topic))).toMatchObject({
    partitions: 2,
    replicas: 1,
  });
  expect(await admin.createTopic(topic).catch(String)).toContain("TOPIC_ALREADY_EXISTS");
  for (const other of [{ partitions: 3 }, { configs: { "retention.ms": "1" } }])
    expect(await retried(() => admin.createTopic({ ...topic, ...other }))).toContain(
      "TOPIC_ALREADY_EXISTS",
    );
  expect(await retried(() => admin.addPartitions("t", 4))).toBeUndefined();
  expect(await retried(() => admin.addPartitions("t", 3))).toContain("INVALID_PARTITIONS");
  await admin.groups.commit("g", [{ topic: "t", partition: 0, offset: 0 }]);
  expect(await retried(() => admin.groups.delete("g"))).toBeUndefined();
  expect(await retried(() => admin.deleteTopic("t"))).toBeUndefined();
});
