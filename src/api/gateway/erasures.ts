// Routes the requests of an erasure over HTTP and RPC. Its rules are in src/admin/erasures.ts.

import type { ErasureHost } from "../../admin/admin.ts";
import { fixedPartitionSequence } from "../../base/ids.ts";
import type { Topic } from "../../core/metadata/metadata.ts";
import { batchHeaderBytes } from "../../wire/batch.ts";
import { buildErasureBatch } from "../../wire/erasure_markers.ts";
import { idempotencyOf } from "./conditions.ts";
import { partitionOf } from "./problems.ts";
import type { Session } from "./session.ts";

const batchBytesTarget = 64 * 1024;
/** Covers what a marker has besides its key. */
const markerBytesMax = 32;

/** A request with the `idempotencyKey` and the keys of an earlier one stores no marker that it has stored. */
export function erasureHostOf(
  session: Session,
  topic: Topic,
  idempotencyKey: string | null = null,
): ErasureHost {
  const requestId = idempotencyKey ?? crypto.randomUUID();
  // An invalid header must fail the request before it has canceled anything.
  idempotencyOf(session.caller.principal, requestId, []);
  return {
    topic: topic.name,
    waitMs: session.timeoutMs,
    partitionCount: async () => topic.slots.length,
    // The router finds the leader of each request.
    atAnyNode: (use) => use(session),
    atLeader: (_, use) => use(session),
    atDelayLeader: (use) => use(session),
    async appendMarkers(index, keys) {
      const partition = partitionOf(topic, index);
      const offsets: number[] = [];
      for (const some of batchesOf(keys, Math.min(batchBytesTarget, topic.maxMessageBytes))) {
        const names = [session.caller.principal, ...some.map((key) => key.toBase64())];
        const { producerId } = idempotencyOf(`erase ${JSON.stringify(names)}`, requestId, []);
        const producer = { producerId, producerEpoch: 0, baseSequence: fixedPartitionSequence };
        const batch = buildErasureBatch(some, session.gateway.wallMs(), producer);
        const { baseOffset } = await session.produce(topic, partition, batch, -1);
        offsets.push(...some.map((_, i) => baseOffset + i));
      }
      return offsets;
    },
  };
}

function batchesOf(keys: readonly Uint8Array[], bytesMax: number): Uint8Array[][] {
  const batches: Uint8Array[][] = [];
  let bytes = Infinity;
  for (const key of keys) {
    const size = key.length + markerBytesMax;
    if (bytes + size > bytesMax) {
      batches.push([]);
      bytes = batchHeaderBytes;
    }
    batches.at(-1)?.push(key);
    bytes += size;
  }
  return batches;
}
