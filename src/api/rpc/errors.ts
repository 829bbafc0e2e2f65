// Converts a Problem to a gRPC status and details.

import { create } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import { Problem } from "../gateway/problems.ts";
import { type Problem as ProblemMessage, ProblemSchema } from "./pyralog.gen.ts";

const codeByStatus: ReadonlyMap<number, Code> = new Map([
  [403, Code.PermissionDenied],
  [401, Code.Unauthenticated],
  [404, Code.NotFound],
  [408, Code.DeadlineExceeded],
  [409, Code.FailedPrecondition],
  [410, Code.FailedPrecondition],
  [413, Code.ResourceExhausted],
  [416, Code.OutOfRange],
  [429, Code.ResourceExhausted],
  [500, Code.Internal],
  [503, Code.Unavailable],
  [504, Code.DeadlineExceeded],
  [507, Code.Unavailable],
]);

export function messageOf(problem: Problem): ProblemMessage {
  const { type, kafkaCode = 0, retryable = false } = problem.body();
  return create(ProblemSchema, {
    type: String(type),
    detail: problem.message,
    kafkaCode: Number(kafkaCode),
    retryable: retryable === true,
  });
}

/** Any other error is returned unchanged, and Connect reports it as internal. */
export function errorOf(error: unknown): unknown {
  if (!(error instanceof Problem)) return error;
  const code = codeByStatus.get(error.status) ?? Code.InvalidArgument;
  const detail = { desc: ProblemSchema, value: messageOf(error) };
  return new ConnectError(error.message, code, undefined, [detail], error);
}
