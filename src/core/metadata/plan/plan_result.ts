// The result of planning a command.

import type { Outcome, CommandResult } from "../../../contracts/host/commands.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { MetadataRecord } from "../../../../proto/records/metadata.ts";

export interface Plan<O extends Outcome = Outcome> {
  /** Appended atomically, in order. Empty if nothing changes. */
  readonly records: readonly MetadataRecord[];
  readonly outcome: O;
  /** What a `validateOnly` command would have appended. It fails too if they exceed one entry. */
  readonly validated?: readonly MetadataRecord[];
}

export const tooLarge = {
  kind: "rejected",
  result: {
    code: ErrorCode.POLICY_VIOLATION,
    message: "the request is too large for one metadata log entry; split it into smaller requests",
  },
} as const satisfies Outcome;

export const tooLargePlan: Plan<typeof tooLarge> = { records: [], outcome: tooLarge };

export const success: CommandResult = { code: ErrorCode.NONE, message: null };

export function errorResult(code: number, message: string): CommandResult {
  return { code, message };
}
