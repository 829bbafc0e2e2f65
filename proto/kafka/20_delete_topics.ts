// DeleteTopics (20). v4 flexible; v5 error messages, THROTTLING_QUOTA_EXCEEDED; v6 by name or id.

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  bool,
  extensionTag,
  int16,
  int32,
  string,
  uuid,
} from "../schema.ts";

export const DeleteTopics = api("DeleteTopics", {
  key: 20,
  versions: [1, 6],
  flexible: 4,
  request: {
    topics: array({
      /** Null if the topic is identified by id. */
      name: string.nullable(6),
      /** All zero if the topic is identified by name. */
      topicId: uuid,
    }).since(6),
    /** The topics of v1-5. */
    topicNames: array(string).until(5).ignorable(),
    timeoutMs: int32,
    /** A Pyralog extension: also deletes a topic that Pyralog depends on (ADR 393). */
    force: bool.since(4).tag(extensionTag).ignorable(),
  },
  response: {
    /** How long the request was throttled by a quota. */
    throttleTimeMs: int32.since(1).ignorable(),
    responses: array({
      /** Null if the topic was requested by id and is unknown or not authorized. */
      name: string.nullable(6),
      topicId: uuid.since(6).ignorable(),
      /**
       * NONE, UNKNOWN_TOPIC_OR_PARTITION, UNKNOWN_TOPIC_ID, REQUEST_TIMED_OUT,
       * TOPIC_AUTHORIZATION_FAILED, NOT_CONTROLLER, INVALID_REQUEST, TOPIC_DELETION_DISABLED or
       * THROTTLING_QUOTA_EXCEEDED.
       */
      errorCode: int16,
      errorMessage: string.since(5).nullable(5).ignorable(),
    }),
  },
});
export type DeleteTopicsRequest = RequestOf<typeof DeleteTopics>;
export type DeleteTopicsResponse = ResponseOf<typeof DeleteTopics>;
