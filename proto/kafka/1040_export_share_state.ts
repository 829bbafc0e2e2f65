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
  int32,
  int64,
  partitionIndex,
  string,
} from "../schema.ts";

const pageChecksums = array({ id: int32, checksum: int64 });

export const ExportShareState = api("ExportShareState", {
  key: 1040,
  versions: [0, 0],
  flexible: 0,
  request: {
    groupId: string,
    /** The response has only the versions. */
    omitsStates: bool,
    /** The state is left out if it still has `knownVersion`. */
    partitions: array({
      topic: string,
      partition: partitionIndex,
      knownVersion: string,
      /** The `pageChecksums` of the importing cluster. The state leaves out the pages that it has. */
      knownPages: pageChecksums.tag(0),
    }),
    /** With `omitsStates`, the response has the `pageChecksums`. */
    includesChecksums: bool.tag(0),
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
      pageChecksums: pageChecksums.tag(0),
      /** The IDs of the `knownPages` that the state leaves out. */
      keptPages: array(int32).tag(1),
    }),
  },
});
export type ExportShareStateRequest = RequestOf<typeof ExportShareState>;
export type ExportShareStateResponse = ResponseOf<typeof ExportShareState>;
