// ListSchedules (1053): lists a topic's schedules by ID. A Pyralog extension. Flexible from v0.

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  bool,
  int16,
  int64,
  string,
} from "../schema.ts";

export const ListSchedules = api("ListSchedules", {
  key: 1053,
  versions: [0, 0],
  flexible: 0,
  request: {
    /** The topic that the records wait for, not its delay topic. */
    topic: string,
    /** Only the IDs after this one are listed. */
    after: string,
  },
  response: {
    errorCode: int16,
    schedules: array({
      id: string,
      /** Unix ms. */
      deliverAt: int64,
      /** -1 for a cron expression. */
      everyMs: int64,
      cron: string.nullable(),
      timeZone: string.nullable(),
    }),
    hasMore: bool,
  },
});
export type ListSchedulesRequest = RequestOf<typeof ListSchedules>;
export type ListSchedulesResponse = ResponseOf<typeof ListSchedules>;
