import { expect, test } from "bun:test";
import { KafkaError, UnreachableError } from "../client/client.ts";
import { ErrorCode } from "../base/error_code.ts";
import { toCommandError } from "./error_advice.ts";

test("cli: an internal topic gets different advice than an invalid topic name", () => {
  const code = ErrorCode.INVALID_TOPIC_EXCEPTION;
  for (const subject of ["topic __consumer_offsets", "__consumer_offsets/3"])
    expect(toCommandError(new KafkaError(code, subject))?.next).toStartWith(
      "this is an internal topic",
    );
  expect(toCommandError(new KafkaError(code, "topic a/b"))?.next).toStartWith("use letters");
});

test.each([
  ["topic orders", "pyralog topic config"],
  ["group workers", "pyralog group config"],
  ["broker configs", "pyralog cluster config"],
])("cli: an invalid config of %s names the command that lists them", (subject, command) => {
  const error = new KafkaError(ErrorCode.INVALID_CONFIG, subject);
  expect(toCommandError(error)?.next).toContain(command);
});

test("cli: a delivery timeout caused by NOT_ENOUGH_REPLICAS is a rejection, not an unreachable node", () => {
  const late = new UnreachableError("t/0", "not delivered", "NOT_ENOUGH_REPLICAS");
  const rejected = toCommandError(new KafkaError(ErrorCode.NOT_ENOUGH_REPLICAS, "t/0"));
  expect(toCommandError(late)).toMatchObject({ code: 4, next: rejected?.next });
  expect(rejected?.next).toMatch(/pyralog health .*min\.insync\.replicas/);
  expect(toCommandError(new UnreachableError("h:1", "connection refused"))).toMatchObject({
    code: 5,
  });
});

test("cli: a rejected schedule gets the advice about keys only if it lacks one", () => {
  const nextOf = (message: string) =>
    toCommandError(new KafkaError(ErrorCode.INVALID_RECORD, "__delayed.t/0", message))?.next;
  expect(nextOf('the cron expression "0 0 31 2 *" is invalid')).toContain("produce --help");
  expect(nextOf("topic t is compacted, so a record needs a key")).toContain("-k KEY");
});
