// Sends the messages of share groups. They can be lost, delayed or repeated, so requesters retry.

import { type ShareMessage, shareTables } from "../../../../proto/records/share_messages.ts";
import type { Slot } from "../../../base/ids.ts";
import { UnionCodec } from "../../../wire/union_codec.ts";

export const shareCodec = new UnionCodec<ShareMessage>(shareTables);

/** Returns the peer message that carries `message` about the partition. */
export function shareEnvelope(slot: Slot, message: ShareMessage) {
  return { kind: "share", slot, body: shareCodec.encode(message) } as const;
}
