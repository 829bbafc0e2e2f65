// Aborting a live transaction in one partition would tear it, so it must never be reported as hanging.

import { expect, test } from "bun:test";
import { Transactions } from "../../../src/client/admin/transactions.ts";
import { openNetwork, TransactionalProducer } from "../../harness/kafka/transactional_producer.ts";
import { send, startHttp } from "../http/http.ts";

test("findHanging: fails for a user who may not describe all transactional ids", async () => {
  await using cleanup = new AsyncDisposableStack();
  const node = await startHttp({
    node: { "security.authorization": "on", "security.allow_everyone_if_no_acl_found": true },
  });
  cleanup.defer(() => node.server.dispose());
  const network = cleanup.adopt(openNetwork([node.server.address]), (each) => each.close());
  await send(`${node.base()}/v1/topics`, "POST", { name: "t", partitions: 1 });
  const producer = new TransactionalProducer(network, "live");
  await producer.init();
  await producer.write("t", Buffer.from("x"), 1);
  const find = () => new Transactions(network).findHanging([{ topic: "t", partition: 0 }]);
  const viaHttp = () => send(`${node.base()}/v1/hanging-transactions`, "GET");
  expect(await find()).toEqual([]);
  expect((await viaHttp()).body.items).toEqual([]);

  const acl = {
    principal: "User:other",
    operation: "All",
    permission: "Allow",
    resourceType: "TransactionalId",
    resourceName: "*",
    host: "*",
    patternType: "Literal",
  };
  await send(`${node.base()}/v1/acls`, "POST", { acls: [acl] });
  expect(await find().catch(String)).toContain("a live transaction would look hanging");
  expect((await viaHttp()).body.detail).toContain("a live transaction would look hanging");
});
