// DeleteShareGroupOffsets (92): deletes the state of an empty share group for whole topics (KIP-932).

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  int16,
  int32,
  string,
  uuid,
} from "../schema.ts";

export const DeleteShareGroupOffsets = api("DeleteShareGroupOffsets", {
  key: 92,
  versions: [0, 0],
  flexible: 0,
  request: { groupId: string, topics: array({ topicName: string }) },
  response: {
    throttleTimeMs: int32,
    errorCode: int16,
    errorMessage: string.nullable(),
    responses: array({
      topicName: string,
      topicId: uuid,
      errorCode: int16,
      errorMessage: string.nullable(),
    }),
  },
});
export type DeleteShareGroupOffsetsRequest = RequestOf<typeof DeleteShareGroupOffsets>;
export type DeleteShareGroupOffsetsResponse = ResponseOf<typeof DeleteShareGroupOffsets>;
