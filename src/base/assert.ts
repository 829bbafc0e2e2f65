// Assertions, which stay enabled in production. They catch our own bugs. Input from a client, peer,
// disk or config file is validated and rejected instead.

/** Thrown by `assert`. The process exits with code 127; the simulator reports the seed. */
export class AssertionError extends Error {
  override readonly name = "AssertionError";
}

/** Pass a literal `message`: a template string would be built even when the assertion passes. */
export function assert(condition: unknown, message: string): asserts condition {
  if (!condition) throw new AssertionError(message);
}

/** Marks a branch that the type checker proves unreachable. */
export function assertNever(value: never): never {
  throw new AssertionError(`unexpected value ${String(value)}`);
}
