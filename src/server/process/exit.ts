// Fatal errors. Each reason has its own exit code and a one-line message that says what happened
// and what to do. Bugs exit with 127.

import { stackOf } from "../../text/abbreviate.ts";

export const ExitCode = {
  ok: 0,
  failed: 1,
  usage: 2,
  /** Another process holds the data directory. */
  locked: 10,
  /** The data directory has an unsupported format. */
  format: 11,
  /** A write or sync of the log failed. */
  diskFailed: 12,
  /** The data directory cannot be written: read-only or no permission. */
  readOnly: 13,
  /** A port is in use or may not be bound. */
  bind: 14,
  /** The storage library could not be loaded. */
  library: 15,
  /** Not enough space to start. An existing log can still be opened on a full disk. */
  diskFull: 16,
  /** The cluster knows this node with another data directory, or this directory is a copy. */
  wrongDisk: 17,
  bug: 127,
} as const;
export type ExitCode = (typeof ExitCode)[keyof typeof ExitCode];

/** Exits without a clean shutdown, because the node's state can no longer be trusted. */
export function exitOnBug(error: unknown): never {
  process.stderr.write(`pyralog: bug in the data thread: ${stackOf(error)}\n`);
  process.exit(ExitCode.bug);
}

export class FatalError extends Error {
  override readonly name = "FatalError";
  readonly code: ExitCode;

  constructor(code: ExitCode, message: string) {
    super(message);
    this.code = code;
  }
}
