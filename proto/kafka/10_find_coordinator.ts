// FindCoordinator (10): which node serves a group or a transactional id. v1 key type; v3 flexible;
// v4 many keys (KIP-699); v5 TRANSACTION_ABORTABLE; v6 share groups.

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  int16,
  int32,
  int8,
  nodeId,
  string,
} from "../schema.ts";

export const FindCoordinator = api("FindCoordinator", {
  key: 10,
  versions: [0, 6],
  flexible: 3,
  request: {
    /** v0-3 request a single key. */
    key: string.until(3),
    /** 0 = group, 1 = transactional id, 2 = share partition `group:topicId:partition`. */
    keyType: int8.since(1),
    coordinatorKeys: array(string).since(4),
  },
  response: {
    /** How long the request was throttled by a quota. */
    throttleTimeMs: int32.since(1).ignorable(),
    /** As in `coordinators`. */
    errorCode: int16.until(3),
    errorMessage: string.since(1).until(3).nullable(1).ignorable(),
    nodeId: nodeId.until(3),
    host: string.until(3),
    port: int32.until(3),
    coordinators: array({
      key: string,
      /** -1 on error. */
      nodeId,
      host: string,
      port: int32,
      /**
       * NONE, COORDINATOR_NOT_AVAILABLE, GROUP_AUTHORIZATION_FAILED,
       * TRANSACTIONAL_ID_AUTHORIZATION_FAILED, UNSUPPORTED_VERSION or INVALID_REQUEST.
       */
      errorCode: int16,
      errorMessage: string.nullable(),
    }).since(4),
  },
});
export type FindCoordinatorRequest = RequestOf<typeof FindCoordinator>;
export type FindCoordinatorResponse = ResponseOf<typeof FindCoordinator>;
