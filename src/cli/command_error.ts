// Command failures: an exit code for scripts, the cause, and a suggested next step.

export const CommandExit = {
  ok: 0,
  /** Any failure without a more specific code. */
  failed: 1,
  /** Invalid arguments or configuration. */
  usage: 2,
  /** A topic, partition, group, file or profile does not exist. */
  notFound: 3,
  /** The broker rejected the request. */
  rejected: 4,
  /** No node could be reached. */
  unreachable: 5,
  bug: 127,
} as const;
export type CommandExit = (typeof CommandExit)[keyof typeof CommandExit];

export class CommandError extends Error {
  override readonly name = "CommandError";
  readonly code: CommandExit;
  /** The suggested next step, if any. */
  readonly next: string | null;

  constructor(code: CommandExit, message: string, next: string | null = null) {
    super(message);
    this.code = code;
    this.next = next;
  }
}

export function usageError(message: string, next: string | null = null): CommandError {
  return new CommandError(CommandExit.usage, message, next);
}
