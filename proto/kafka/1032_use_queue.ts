// UseQueue (1032): a worker announces itself before its first fetch, so that its share group gets the
// defaults of a declared queue. A Pyralog extension. Flexible from v0.

import { type RequestOf, type ResponseOf, api, bool, int16, string } from "../schema.ts";

export const UseQueue = api("UseQueue", {
  key: 1032,
  versions: [0, 0],
  flexible: 0,
  request: {
    groupId: string,
    topic: string,
    /** Fail if retention could delete unfinished jobs, because the queue has no hold and cannot get one. */
    needsHold: bool.tag(0),
  },
  response: { errorCode: int16, errorMessage: string.nullable() },
});
export type UseQueueRequest = RequestOf<typeof UseQueue>;
export type UseQueueResponse = ResponseOf<typeof UseQueue>;
