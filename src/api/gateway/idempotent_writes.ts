// Stores each record of a write with an Idempotency-Key once, although added partitions move its key
// between two attempts (ADR 324).
//
// Each addition starts a generation of the topic. A leader recognizes a batch of any generation that it
// has stored, but fences a new batch of an earlier one. Every attempt goes through the generations that
// can still have its key, oldest first, and passes on only the records that were fenced:
//
// 1. With two partitions, an attempt stores record A in partition 0, and fails to reach partition 1 with B.
// 2. The topic gets a third partition, where both keys now belong.
// 3. The retry sends the batches of step 1. Partition 0 returns the offset of A, and partition 1 fences B.
// 4. The retry writes B to partition 2. Any further attempt gets the same result in steps 3 and 4.

import { ErrorCode } from "../../base/error_code.ts";
import { type Idempotency, producerOf } from "./conditions.ts";
import type { Gateway } from "./gateway.ts";
import { Problem, problemOf } from "./problems.ts";
import type { RecordPart, RecordWrite } from "./record_write.ts";
import { Backoff } from "./router.ts";

/**
 * Resolves once every record has an offset or a problem, and never rejects. `currentParts` divide all
 * records by the topic's present partitions. `send` resolves when `write` has the outcome of each part.
 */
export async function writeOnce(
  gateway: Gateway,
  write: RecordWrite,
  idempotency: Idempotency,
  currentParts: readonly RecordPart[],
  send: (parts: readonly RecordPart[]) => Promise<void>,
): Promise<void> {
  const { topic } = write;
  const forgottenBefore = gateway.producersExpiredBefore;
  const first = topic.growths.findLastIndex(({ wall }) => wall < forgottenBefore) + 1;
  for (let generation = first; ; generation += 1) {
    const withProducer = (part: RecordPart) => ({
      ...part,
      producer: producerOf(idempotency, generation, part.content.indexes, !write.hasInvalidRecords),
    });
    const isOnlyGeneration = first === topic.growths.length;
    let parts = isOnlyGeneration ? currentParts : partsOf(write, generation, idempotency);
    for (; parts.length > 0; parts = write.takeRemainders()) await send(parts.map(withProducer));
    if (write.isComplete) return;
    // The batches of the next generation depend on the outcome of every batch of this one.
    const failure = write.batchProblem;
    if (failure !== null) return write.failPending(failure);
    for (const backoff = new Backoff(); generation === topic.growths.length;) {
      if (backoff.isExhausted) return write.failPending(staleMetadata());
      await Bun.sleep(backoff.nextDelayMs());
    }
  }
}

function partsOf(write: RecordWrite, generation: number, idempotency: Idempotency): RecordPart[] {
  const growth = write.topic.growths[generation];
  try {
    return write.divide(growth?.fromCount ?? write.topic.slots.length, idempotency.partitionSeed);
  } catch (error) {
    if (!(error instanceof Problem)) throw error;
    // An attempt in that generation got this problem too, and stored nothing.
    if (growth === undefined) write.failPending(error);
    return [];
  }
}

function staleMetadata(): Problem {
  const detail = "partitions were added to the topic, and this node does not know them yet";
  return problemOf(ErrorCode.LEADER_NOT_AVAILABLE, detail);
}
