// Sends and receives partition messages. A message to this node is queued as a value and delivered
// before the step ends. A message to another node is encoded, addressed by topic id and checksummed.

import { noBytes, viewOf } from "../../base/arrays.ts";
import { type NodeId, type Slot, topicId } from "../../base/ids.ts";
import { crc32c } from "../../wire/crc32c.ts";
import { readUuid, writeUuid } from "../../wire/text.ts";
import {
  type AnyMessage,
  canProveAbsence,
  decodeFrame,
  encodeMessage,
  envelope,
  messageHeaderBytes,
} from "./peer_messages.ts";
import type { Environment } from "./environment.ts";
import { PeerRequests } from "./peer_requests.ts";

/** A record batch's own CRC-32C covers it from this position on. */
const batchCrcStart = 21;

export class PeerChannel {
  readonly requests: PeerRequests;
  readonly #env: Environment;
  readonly #ownedSince: (slot: Slot) => number;
  #loopback: AnyMessage[] = [];
  /** The header that is being encoded or decoded. */
  readonly #header = new Uint8Array(messageHeaderBytes);
  readonly #headerView = viewOf(this.#header);

  constructor(env: Environment, ownedSince: (slot: Slot) => number) {
    this.#env = env;
    this.#ownedSince = ownedSince;
    this.requests = new PeerRequests(env, (to, message) => this.send(to, message));
  }

  /** Messages to other nodes may be lost, so senders retry. */
  send(to: NodeId, message: AnyMessage): void {
    const { image, settings, effects } = this.#env;
    if (to === settings.nodeId) return void this.#loopback.push(message);
    const topic = image.slotTopic(message.slot);
    if (topic === undefined) return;
    const payload = encodeMessage(message, this.#headerView);
    this.#headerView.setUint32(envelope.partition, image.slotPartition(message.slot), true);
    writeUuid(this.#header, envelope.topicId, topic.id);
    if (canProveAbsence(message))
      this.#headerView.setFloat64(envelope.ownedSince, this.#ownedSince(message.slot), true);
    const batchCrc = message.kind === "store" ? message.checksum : null;
    const checksum = this.#checksum(this.#header, payload, batchCrc);
    this.#headerView.setInt32(envelope.checksum, checksum, true);
    if (message.kind === "store") effects.tracer?.onSend(to, message.slot, message.base);
    effects.transmit(to, this.#header, payload);
  }

  /** Delivers this node's messages to itself, including those sent during delivery. */
  drainLoopback(deliver: (from: NodeId, message: AnyMessage) => void): void {
    while (this.#loopback.length > 0) {
      const messages = this.#loopback;
      this.#loopback = [];
      for (const message of messages) deliver(this.#env.settings.nodeId, message);
    }
  }

  /**
   * Returns null for a message that is corrupt, malformed, for an unknown partition, or that needs newer
   * metadata. No field is read before the checksum is verified. The payload is a view of `bytes`.
   */
  decode(from: NodeId, bytes: Uint8Array): AnyMessage | null {
    if (bytes.byteLength < messageHeaderBytes) return this.#reject("peer-message-malformed", from);
    // Copying the header is cheaper than creating views of it.
    const header = this.#header;
    const view = this.#headerView;
    for (let at = 0; at < messageHeaderBytes; at += 1) header[at] = bytes[at] ?? 0;
    const payload =
      bytes.byteLength > messageHeaderBytes ? bytes.subarray(messageHeaderBytes) : noBytes;
    const checksum = this.#checksum(header, payload, null);
    if (checksum !== view.getInt32(envelope.checksum, true))
      return this.#reject("peer-checksum-mismatch", from);
    const topic = this.#env.image.topicById(topicId(readUuid(view, envelope.topicId)));
    const slot: Slot | undefined = topic?.slotOf(view.getUint32(envelope.partition, true));
    if (slot === undefined) return null;
    const message = decodeFrame({ header: view, payload }, slot);
    if (message?.kind === "store") this.#env.effects.tracer?.onReceive(slot, message.base);
    if (message?.kind === "stored")
      this.#env.effects.tracer?.onAcknowledged(from, slot, message.base, message.lastBase);
    if (message === null) return this.#reject("peer-message-malformed", from);
    const ownedSince = canProveAbsence(message) ? view.getFloat64(envelope.ownedSince, true) : 0;
    const { index, isLoadingSnapshot } = this.#env.image;
    return ownedSince > (isLoadingSnapshot ? 0 : index) ? null : message;
  }

  #reject(event: string, from: NodeId): null {
    const remedy = "the message was dropped; check that node's version, memory and network";
    this.#env.effects.log("error", event, { from, remedy });
    return null;
  }

  /** Two CRCs combined, so that the sender of a batch can reuse the one that the batch carries. */
  #checksum(header: Uint8Array, payload: Uint8Array, batchCrc: number | null): number {
    const split = Math.min(batchCrcStart, payload.byteLength);
    const front = crc32c(payload, 0, split, crc32c(header, 0, envelope.checksum));
    if (split === payload.byteLength) return front | 0;
    return front ^ (batchCrc ?? this.#env.effects.crc32c(payload.subarray(split)));
  }
}
