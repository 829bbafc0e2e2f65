import { expect, test } from "bun:test";
import { KafkaError, Unreachable } from "../client/client.ts";
import { ErrorCode } from "../base/error_code.ts";
import { failureOf } from "./outcome.ts";

test("cli: a topic of the cluster is not told to have another name", () => {
  const code = ErrorCode.INVALID_TOPIC_EXCEPTION;
  for (const subject of ["topic __consumer_offsets", "__consumer_offsets/3"])
    expect(failureOf(new KafkaError(code, subject))?.next).toStartWith("leave it to the cluster");
  expect(failureOf(new KafkaError(code, "topic a/b"))?.next).toStartWith("use letters");
});

test("cli: records that too few copies could take are no sign of a node that is away", () => {
  const late = new Unreachable("t/0", "not delivered", "NOT_ENOUGH_REPLICAS");
  const refused = failureOf(new KafkaError(ErrorCode.NOT_ENOUGH_REPLICAS, "t/0"));
  expect(failureOf(late)).toMatchObject({ code: 4, next: refused?.next });
  expect(refused?.next).toMatch(/pyralog health .*min\.insync\.replicas/);
  expect(failureOf(new Unreachable("h:1", "connection refused"))).toMatchObject({ code: 5 });
});
