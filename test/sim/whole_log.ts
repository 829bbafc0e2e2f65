// Reads a partition from its start to its end, as the last thing that a simulation does, and has the
// truth judge it.

import type { FetchResponse } from "../../proto/kafka/01_fetch.ts";
import type { ListOffsetsResponse } from "../../proto/kafka/02_list_offsets.ts";
import { noTopicId } from "../../src/base/ids.ts";
import { recordsOf } from "./clients.ts";
import type { DataSide } from "./data_side.ts";
import { type Truth, Violation } from "./truth.ts";

/** How many records there are. The node leads the partition and is at rest. */
export function readWhole(node: DataSide, truth: Truth, partition: number): number {
  const [start, end] = [-2, -1].map((timestamp) =>
    offsetAt(node, truth.topic, partition, timestamp),
  );
  if (start === undefined || end === undefined) throw new Violation("ListOffsets failed");
  const records = [];
  for (let from = start; from < end; ) {
    const read = recordsOf(fetch(node, truth.topic, partition, from));
    const last = read.at(-1);
    if (last === undefined) throw new Violation(`partition ${partition}: no data at ${from}`);
    records.push(...read);
    from = last.offset + 1;
  }
  truth.whole(partition, start, end, records);
  return records.length;
}

function offsetAt(
  node: DataSide,
  topic: string,
  partition: number,
  timestamp: number,
): number | undefined {
  const asked = { partitionIndex: partition, currentLeaderEpoch: -1, timestamp };
  const response = node.ask<ListOffsetsResponse>("ListOffsets", 7, {
    replicaId: -1,
    isolationLevel: 0,
    topics: [{ name: topic, partitions: [asked] }],
    timeoutMs: 1000,
  });
  return response?.topics[0]?.partitions[0]?.offset;
}

function fetch(
  node: DataSide,
  topic: string,
  partition: number,
  fetchOffset: number,
): Uint8Array | null {
  const partitionMaxBytes = 1 << 20;
  const asked = { partition, currentLeaderEpoch: -1, fetchOffset, lastFetchedEpoch: -1 };
  const response = node.ask<FetchResponse>("Fetch", 12, {
    replicaId: -1,
    maxWaitMs: 0,
    minBytes: 0,
    maxBytes: partitionMaxBytes,
    isolationLevel: 0,
    sessionId: 0,
    sessionEpoch: -1,
    topics: [
      {
        topic,
        topicId: noTopicId,
        partitions: [{ ...asked, logStartOffset: -1, partitionMaxBytes }],
      },
    ],
    forgottenTopicsData: [],
    rackId: "",
  });
  return response?.responses[0]?.partitions[0]?.records ?? null;
}
