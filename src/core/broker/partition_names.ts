// Partitions in messages between nodes: slots are numbers of one process, so the wire names the topic
// by its id.

import { type Slot, topicId } from "../../base/ids.ts";
import type { ClusterImage } from "../metadata/metadata.ts";
import { messageNameAt, messageNameBytes } from "../replication/replication.ts";
import { readUuid, writeUuid } from "../../wire/text.ts";

const idBytes = 16;

/** Writes the name of a partition that exists into the head of a message. */
export function stampName(image: ClusterImage, slot: Slot, head: Uint8Array): void {
  const view = new DataView(head.buffer, head.byteOffset, head.byteLength);
  view.setUint32(messageNameAt, image.slotPartition(slot), true);
  const topic = image.slotTopic(slot);
  if (topic === undefined) head.fill(0, messageNameAt + 4, messageNameAt + messageNameBytes);
  else writeUuid(head, messageNameAt + messageNameBytes - idBytes, topic.id);
}

/** Null: there is no such partition here. */
export function partitionOfMessage(image: ClusterImage, bytes: Uint8Array): Slot | null {
  if (bytes.byteLength < messageNameAt + messageNameBytes) return null;
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  const id = topicId(readUuid(view, messageNameAt + messageNameBytes - idBytes));
  return image.topicById(id)?.slotOf(view.getUint32(messageNameAt, true)) ?? null;
}
