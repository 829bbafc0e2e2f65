// Sends and receives partition messages. A message to this node is queued as a value and delivered
// before the step ends. A message to another node is encoded, addressed by topic id and checksummed.
// Those of the hot path wait for the end of the turn, and share a frame (row_frames.ts). All messages
// to one node leave in the order in which they were sent, because a window probe must not overtake
// a batch.

import { noBytes, viewOf } from "../../../base/arrays.ts";
import { type NodeId, type Slot, type TopicId, topicId } from "../../../base/ids.ts";
import { LinkProgress, type PeerWait } from "../../../base/link_progress.ts";
import { crc32c } from "../../../wire/crc32c.ts";
import { readUuid, writeUuid } from "../../../wire/text.ts";
import {
  type AnyMessage,
  batchCrcStart,
  canProveAbsence,
  decodeFrame,
  encodeMessage,
  envelope,
  messageHeaderBytes,
} from "./peer_messages.ts";
import type { Environment } from "../environment.ts";
import { PeerRequests } from "./peer_requests.ts";
import {
  isPlainSealed,
  readRowFrame,
  rowFrameBytesMax,
  rowFrameType,
  RowFrameWriter,
  type RowMessage,
} from "./row_frames.ts";

type Deliver = (from: NodeId, message: AnyMessage) => void;

/**
 * A busy thread ticks late, and its peers' silence must still count. A longer delay is a pause. This is
 * below the grace for a retransmission, so that one pause does not make a moving transfer idle.
 */
const busyLateMsMax = 200;

export class PeerChannel {
  readonly requests: PeerRequests;
  /** Whether a message or a proposal waits for `endTurn`. A batch may still be referred to. */
  isTurnOpen = false;
  readonly #env: Environment;
  readonly #ownedSince: (slot: Slot) => number;
  readonly #links: LinkProgress;
  #tickedAt = 0;
  #loopback: AnyMessage[] = [];
  readonly #frames = new Map<NodeId, RowFrameWriter>();
  /** The header that is being encoded or decoded. */
  readonly #header = new Uint8Array(messageHeaderBytes);
  readonly #headerView = viewOf(this.#header);

  constructor(env: Environment, ownedSince: (slot: Slot) => number) {
    this.#env = env;
    this.#ownedSince = ownedSince;
    this.#links = new LinkProgress(
      () => env.effects.linkMeter,
      (to, request) => this.#ping(to, request),
    );
    this.requests = new PeerRequests(env, this);
  }

  /** `intervalMs` is the scheduled time since the last tick. A pause is no peer's silence. */
  tick(intervalMs: number): void {
    const { now } = this.#env;
    this.#links.advance(Math.min(now - this.#tickedAt, intervalMs + busyLateMsMax));
    this.#tickedAt = now;
    this.requests.tick();
  }

  /**
   * Follows the message that was just sent to the node, and its response. Returns null for this node. A
   * row that waits for the end of the turn is followed only as far as the frames before it.
   */
  watch(to: NodeId, previous?: PeerWait | null): PeerWait | null {
    return to === this.#env.settings.nodeId ? null : this.#links.start(to, previous);
  }

  /** Every message names a partition, and the oldest topic is the one that a peer most likely knows. */
  #ping(to: NodeId, request: number): void {
    const [topic] = this.#env.image.topics();
    const slot = topic?.slotOf(0);
    if (slot !== undefined) this.send(to, { kind: "ping", slot, request });
  }

  /**
   * Messages to other nodes may be lost, so senders retry. The batch of a `store` must stay valid while
   * `isTurnOpen`. Any other payload is copied.
   */
  send(to: NodeId, message: AnyMessage): void {
    const { image, settings } = this.#env;
    if (to === settings.nodeId) return void this.#loopback.push(message);
    const topic = image.slotTopic(message.slot)?.id;
    if (topic === undefined) return;
    let frame = this.#frames.get(to);
    if (!this.#isRow(message)) {
      if (frame !== undefined) this.#transmit(to, frame);
      return this.#sendAlone(to, message, topic);
    }
    if (frame === undefined) this.#frames.set(to, (frame = new RowFrameWriter()));
    // A full send buffer drops a large frame, but has a reserve for small ones.
    const bytes = message.kind === "store" ? message.batch.byteLength : 0;
    const fits = this.#env.effects.canTransmit(to, frame.bytes + messageHeaderBytes + bytes);
    if (!fits) this.#transmit(to, frame);
    frame.add(message, topic, image.slotPartition(message.slot));
    this.isTurnOpen = true;
    if (frame.isFull(this.#env.settings) || !fits) this.#transmit(to, frame);
  }

  /** False if the send buffer for the node would drop a message with a payload of this size. */
  canSend(to: NodeId, bytes: number): boolean {
    const queuedBytes = this.#frames.get(to)?.bytes ?? 0;
    return this.#env.effects.canTransmit(to, queuedBytes + messageHeaderBytes + bytes);
  }

  endTurn(): void {
    for (const [to, frame] of this.#frames) this.#transmit(to, frame);
    this.isTurnOpen = false;
  }

  /** The trace context of a batch applies to the whole next frame. */
  #isRow(message: AnyMessage): message is RowMessage {
    const { effects } = this.#env;
    if (message.kind === "seal") return true;
    if (message.kind === "sealed") return isPlainSealed(message);
    if (message.kind !== "store") return message.kind === "stored" || message.kind === "release";
    const isTraced = effects.tracer?.isTraced(message.slot, message.base) === true;
    return message.batch.byteLength < rowFrameBytesMax && !isTraced;
  }

  #transmit(to: NodeId, frame: RowFrameWriter): void {
    const { effects } = this.#env;
    if (frame.bytes > 0) effects.transmit(to, frame.take(effects));
  }

  #sendAlone(to: NodeId, message: AnyMessage, topic: TopicId): void {
    const { image, effects } = this.#env;
    const payload = encodeMessage(message, this.#headerView);
    this.#headerView.setUint32(envelope.partition, image.slotPartition(message.slot), true);
    writeUuid(this.#header, envelope.topicId, topic);
    if (canProveAbsence(message))
      this.#headerView.setFloat64(envelope.ownedSince, this.#ownedSince(message.slot), true);
    const batchCrc = message.kind === "store" ? message.checksum : null;
    const checksum = this.#checksum(this.#header, payload, batchCrc);
    this.#headerView.setInt32(envelope.checksum, checksum, true);
    if (message.kind === "store") effects.tracer?.onSend(to, message.slot, message.base);
    effects.transmit(to, payload.byteLength === 0 ? [this.#header] : [this.#header, payload]);
  }

  /** Delivers this node's messages to itself, including those sent during delivery. */
  drainLoopback(deliver: Deliver): void {
    while (this.#loopback.length > 0) {
      const messages = this.#loopback;
      this.#loopback = [];
      for (const message of messages) deliver(this.#env.settings.nodeId, message);
    }
  }

  /**
   * Delivers the messages of a frame. It drops one that is corrupt, malformed, for an unknown partition,
   * or that needs newer metadata. No field is used before its checksum is verified. A payload is a view
   * of `bytes`.
   */
  receive(from: NodeId, bytes: Uint8Array, deliver: Deliver): void {
    const { tracer } = this.#env.effects;
    const accept = (message: AnyMessage): void => {
      if (message.kind === "store") tracer?.onReceive(message.slot, message.base);
      else if (message.kind === "stored")
        tracer?.onAcknowledged(from, message.slot, message.base, message.lastBase);
      else if (message.kind === "pong") this.#links.onProbeReturned(from, message.request);
      deliver(from, message);
    };
    const fault =
      bytes[0] === rowFrameType
        ? readRowFrame(bytes, this.#env, accept)
        : this.#readAlone(bytes, accept);
    if (fault === null) return;
    const event = fault === "corrupt" ? "peer-checksum-mismatch" : "peer-message-malformed";
    const remedy = "the message was dropped; check that node's version, memory and network";
    this.#env.effects.log("error", event, { from, remedy });
  }

  #readAlone(
    bytes: Uint8Array,
    deliver: (message: AnyMessage) => void,
  ): "malformed" | "corrupt" | null {
    if (bytes.byteLength < messageHeaderBytes) return "malformed";
    // Copying the header is cheaper than creating views of it.
    const header = this.#header;
    const view = this.#headerView;
    for (let at = 0; at < messageHeaderBytes; at += 1) header[at] = bytes[at] ?? 0;
    const payload =
      bytes.byteLength > messageHeaderBytes ? bytes.subarray(messageHeaderBytes) : noBytes;
    const checksum = this.#checksum(header, payload, null);
    if (checksum !== view.getInt32(envelope.checksum, true)) return "corrupt";
    const topic = this.#env.image.topicById(topicId(readUuid(view, envelope.topicId)));
    const slot: Slot | undefined = topic?.slotOf(view.getUint32(envelope.partition, true));
    if (slot === undefined) return null;
    const message = decodeFrame({ header: view, payload }, slot);
    if (message === null) return "malformed";
    const ownedSince = canProveAbsence(message) ? view.getFloat64(envelope.ownedSince, true) : 0;
    const { index, isLoadingSnapshot } = this.#env.image;
    if (ownedSince <= (isLoadingSnapshot ? 0 : index)) deliver(message);
    return null;
  }

  /** Two CRCs combined, so that the sender of a batch can reuse the one that the batch carries. */
  #checksum(header: Uint8Array, payload: Uint8Array, batchCrc: number | null): number {
    const split = Math.min(batchCrcStart, payload.byteLength);
    const front = crc32c(payload, 0, split, crc32c(header, 0, envelope.checksum));
    if (split === payload.byteLength) return front | 0;
    return front ^ (batchCrc ?? this.#env.effects.crc32c(payload, split, payload.byteLength));
  }
}
