// The result of planning a command.

import type { Outcome, CommandResult } from "../../../contracts/host/commands.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { MetadataRecord } from "../../../../proto/records/metadata.ts";

export interface Plan<O extends Outcome = Outcome> {
  /** Appended atomically, in order. Empty if nothing changes. */
  readonly records: readonly MetadataRecord[];
  readonly outcome: O;
}

export const success: CommandResult = { code: ErrorCode.NONE, message: null };

export function errorResult(code: number, message: string): CommandResult {
  return { code, message };
}
