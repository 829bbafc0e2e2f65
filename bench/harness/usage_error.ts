// An invalid command line. It is printed with the usage text, and the exit code is 2.

export class UsageError extends Error {
  override readonly name = "UsageError";
}
