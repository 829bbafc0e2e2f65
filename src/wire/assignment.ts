// Decodes a consumer group member's assignment (ConsumerProtocolAssignment, v0-3): an int16
// version, a name and an array of partitions per topic, then the assignor's user data.

import { groupPartitionsMax, topicNameMax } from "../limits/limits.ts";

export interface AssignedPartition {
  readonly topic: string;
  readonly partition: number;
}

const decoder = new TextDecoder();

/** The topics and partitions that may still be decoded from the assignments of one group. */
export function createAssignmentBudget(): { topics: number; partitions: number } {
  return { topics: groupPartitionsMax, partitions: groupPartitionsMax };
}

/**
 * The bytes come from a client. Returns an empty list if they are malformed or exceed `budget`. What
 * has been decoded is deducted from `budget` even then.
 */
export function assignmentOf(
  bytes: Uint8Array,
  budget = createAssignmentBudget(),
): readonly AssignedPartition[] {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  const assigned: AssignedPartition[] = [];
  let at = 2;
  try {
    const topics = view.getInt32(at);
    at += 4;
    if (topics > budget.topics) return [];
    for (let i = 0; i < topics; i += 1) {
      const length = view.getUint16(at);
      budget.topics -= 1;
      const topic = decoder.decode(bytes.subarray(at + 2, at + 2 + length));
      at += 2 + length;
      const count = view.getInt32(at);
      at += 4;
      if (length > topicNameMax || count > budget.partitions) return [];
      for (let j = 0; j < count; j += 1, at += 4) {
        const partition = view.getInt32(at);
        if (partition < 0) return [];
        budget.partitions -= 1;
        assigned.push({ topic, partition });
      }
    }
    return assigned;
  } catch (error) {
    if (error instanceof RangeError) return [];
    throw error;
  }
}

/** Flattens an assignment of a ConsumerGroupDescribe response. */
export function describedPartitions(assignment: {
  readonly topicPartitions: readonly { topicName: string; partitions: readonly number[] }[];
}): AssignedPartition[] {
  return assignment.topicPartitions.flatMap(({ topicName, partitions }) =>
    partitions.map((partition) => ({ topic: topicName, partition })),
  );
}
