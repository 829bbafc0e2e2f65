// Finds a key's last erasure marker, for the searches and redrives that read a partition without a key. A read
// with a key needs no lookup, because the leader starts it at the marker.

import type { PartitionIndex } from "../../base/ids.ts";
import type { Topic } from "../../core/metadata/metadata.ts";
import { keyScanMax } from "../../limits/limits.ts";
import { recordsOf } from "../../record_codec/record_codec.ts";
import type { Isolation } from "../../wire/markers.ts";
import { Poll, UndecodableRecord } from "./poll.ts";
import { busy } from "./problems.ts";
import type { Session } from "./session.ts";

const lookupMsMax = 16 * keyScanMax.ms;

/** Returns the offset of the key's last marker at or after `from`, or null. */
export async function findLastMarker(
  session: Session,
  topic: Topic,
  key: Uint8Array,
  [partition, from]: readonly [PartitionIndex, number],
  isolation: Isolation | undefined,
): Promise<number | null> {
  if (!topic.configs.isErasable) return null;
  const poll = new Poll(session, topic, new Map([[partition, from]]), 1, true, isolation, key);
  const deadline = performance.now() + lookupMsMax;
  try {
    while (!poll.isAtEnd) {
      if (performance.now() > deadline) throw busy();
      const [[, first] = []] = recordsOf(await poll.readOnce(1, 0));
      if (first !== undefined) return first.erased ? first.offset : null;
    }
    return null;
  } catch (error) {
    // The first batch has no marker, because a batch of markers can always be decoded.
    if (error instanceof UndecodableRecord) return null;
    throw error;
  } finally {
    poll.stop();
  }
}
