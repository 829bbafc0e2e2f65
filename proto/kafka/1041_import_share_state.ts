// ImportShareState (1041): replaces what a share group without members has stored about its partitions
// with the result of ExportShareState in another cluster (ADR 260). A Pyralog extension. Flexible from v0.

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

export const ImportShareState = api("ImportShareState", {
  key: 1041,
  versions: [0, 0],
  flexible: 0,
  request: {
    groupId: string,
    partitions: array({
      topic: string,
      partition: partitionIndex,
      /** Unless it is null, the topic must be a mirror of this origin. */
      origin: string.nullable(),
      /** The version of the state that this one replaces. */
      expectedVersion: string,
      state: bytes,
      /**
       * The offsets [from, to) of the other cluster that this one has, ascending. Here they follow each
       * other from `baseOffset` on. Whatever the state says about later offsets is forgotten.
       */
      ranges: array({ from: int64, to: int64 }),
      baseOffset: int64,
      /** The other cluster has stopped, so no job has run since the export. */
      isFinal: bool.tag(0),
      /** From the export. The state gets these pages from the one that it replaces. */
      keptPages: array(int32).tag(1),
      /** The records of the results topic from offset `resultsFrom` on are this much further on here. */
      resultsFrom: int64.tag(2),
      resultsShift: int64.tag(3),
    }),
  },
  response: {
    errorCode: int16,
    errorMessage: string.nullable(),
    /** In request order. After an error, some partitions may have been replaced, and none is listed. */
    partitions: array({
      version: string,
      /** False if deliveries were forgotten, so that finished records may be delivered again. */
      isWhole: bool,
    }),
  },
});
export type ImportShareStateRequest = RequestOf<typeof ImportShareState>;
export type ImportShareStateResponse = ResponseOf<typeof ImportShareState>;
