// ShutdownNode (1003): gracefully stops the node that receives it. A Pyralog extension, like
// DescribeCopysets. Flexible from v0.

import { type RequestOf, type ResponseOf, api, bool, int16, int32, string } from "../schema.ts";

export const ShutdownNode = api("ShutdownNode", {
  key: 1003,
  versions: [0, 0],
  flexible: 0,
  request: {
    /** Both must be those of the receiver, because an address can pass to another node. */
    clusterId: string,
    nodeId: int32,
    /** Skips the restart check. */
    force: bool,
  },
  response: {
    errorCode: int16,
    errorMessage: string.nullable(),
  },
});
export type ShutdownNodeRequest = RequestOf<typeof ShutdownNode>;
export type ShutdownNodeResponse = ResponseOf<typeof ShutdownNode>;
