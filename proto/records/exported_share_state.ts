// The state of one partition of a share group, as it moves to another cluster (ADR 260). It starts with its
// int16 version. A field that an older importer must not ignore needs a new version, and not a tag.

import { type MessageOf, array, bytes, int32, int64, message } from "../schema.ts";
import { deliveryState } from "./share_groups.ts";

export const exportedShareState = message("ExportedShareState", {
  versions: [0, 0],
  flexible: 0,
  fields: {
    /** From the group's record. They decide when a hold lapses. */
    usedAt: int64,
    createdAt: int64,
    /** From the partition's record. */
    partitionCount: int32,
    pages: array({ id: int32, bytes }),
    ...deliveryState,
  },
});
export type ExportedShareState = MessageOf<typeof exportedShareState>;
