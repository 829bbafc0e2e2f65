import { expect, test } from "bun:test";
import { ErrorCode } from "../../base/error_code.ts";
import { apis } from "../../wire/apis.ts";
import { ResponseErrors } from "./response_errors.ts";

test("server: error codes at any depth of a response are counted by API and name", () => {
  const errors = new ResponseErrors();
  const partition = (errorCode: number) => ({ index: 0, errorCode });
  const full = partition(ErrorCode.KAFKA_STORAGE_ERROR);
  const topics = [{ partitions: [partition(0), full] }, { partitions: [full] }];
  errors.add(apis.Produce.key, { topics, nodeEndpoints: [] });
  errors.add(apis.Produce.key, { topics: [{ partitions: [partition(0)] }], nodeEndpoints: [] });
  errors.add(apis.Produce.key, null);
  errors.add(apis.Heartbeat.key, { errorCode: ErrorCode.REBALANCE_IN_PROGRESS });
  expect([...errors.entries()]).toEqual([
    ["Produce", "KAFKA_STORAGE_ERROR", 2],
    ["Heartbeat", "REBALANCE_IN_PROGRESS", 1],
  ]);
});
