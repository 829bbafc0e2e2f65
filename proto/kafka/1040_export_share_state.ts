// ExportShareState (1040): returns all that a share group has stored about its partitions, for
// ImportShareState in another cluster (ADR 260). A Pyralog extension. Flexible from v0.

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  bool,
  bytes,
  int16,
  partitionIndex,
  string,
} from "../schema.ts";

export const ExportShareState = api("ExportShareState", {
  key: 1040,
  versions: [0, 0],
  flexible: 0,
  request: {
    groupId: string,
    /** The response has only the versions. */
    omitsStates: bool,
    /** The state is left out if it still has `knownVersion`. */
    partitions: array({ topic: string, partition: partitionIndex, knownVersion: string }),
  },
  response: {
    errorCode: int16,
    errorMessage: string.nullable(),
    /** In request order. If the states are large, the last partitions are left for another request. */
    partitions: array({
      /** CLUSTER_ID/TOPIC_ID. */
      origin: string,
      /** Changes with the state. Empty if the group has none for the partition. */
      version: string,
      /** Opaque to clients. Empty if it is left out. */
      state: bytes,
    }),
  },
});
export type ExportShareStateRequest = RequestOf<typeof ExportShareState>;
export type ExportShareStateResponse = ResponseOf<typeof ExportShareState>;
