// Errors that the three ACL APIs share.

import type { CommandResult } from "../../../contracts/host/commands.ts";
import { ErrorCode } from "../../../base/error_code.ts";

export const securityDisabled: CommandResult = {
  code: ErrorCode.SECURITY_DISABLED,
  message: 'authorization is off; enable authentication or set security.authorization = "on"',
};

export const invalidCode: CommandResult = {
  code: ErrorCode.INVALID_REQUEST,
  message: "invalid resource type, pattern type, operation or permission type",
};
