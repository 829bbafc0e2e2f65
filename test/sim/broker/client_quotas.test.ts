import { expect, test } from "bun:test";
import { ScriptedCluster } from "../scripted.ts";
import { begin } from "./transaction_requests.ts";

test("quotas: AlterClientQuotas lists client-id before user, like Kafka", () => {
  const entity = ["user", "client-id"].map((entityType) => ({ entityType, entityName: "a" }));
  const entries = [{ entity, ops: [{ key: "producer_byte_rate", value: 1000 }] }];
  const response = begin(new ScriptedCluster(1).node(1), "AlterClientQuotas", 1, { entries })();
  expect(response.entries).toMatchObject([{ errorCode: 0, entity: entity.toReversed() }]);
});
