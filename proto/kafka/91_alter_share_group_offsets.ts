// AlterShareGroupOffsets (91): sets the start offsets of an empty share group (KIP-932).

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  bool,
  extensionTag,
  int16,
  int32,
  offsetSaturated,
  partitionIndex,
  string,
  uuid,
} from "../schema.ts";

export const AlterShareGroupOffsets = api("AlterShareGroupOffsets", {
  key: 91,
  versions: [0, 0],
  flexible: 0,
  request: {
    groupId: string,
    topics: array({
      topicName: string,
      partitions: array({
        partitionIndex,
        startOffset: offsetSaturated,
        /** A Pyralog extension: only finishes the records below the offset, and keeps the state of the others. */
        skipsAhead: bool.tag(extensionTag).ignorable(),
        /** A Pyralog extension: proceeds although a tracked queue may run canceled jobs and duplicates. */
        runsCanceled: bool.tag(extensionTag + 1).ignorable(),
      }),
    }),
  },
  response: {
    throttleTimeMs: int32,
    errorCode: int16,
    errorMessage: string.nullable(),
    responses: array({
      topicName: string,
      topicId: uuid,
      partitions: array({ partitionIndex, errorCode: int16, errorMessage: string.nullable() }),
    }),
  },
});
export type AlterShareGroupOffsetsRequest = RequestOf<typeof AlterShareGroupOffsets>;
export type AlterShareGroupOffsetsResponse = ResponseOf<typeof AlterShareGroupOffsets>;
