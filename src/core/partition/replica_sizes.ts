// Collects the size of every replica in the cluster. It runs only when a rebalance is planned, so that
// nothing has to be reported periodically.
//
// A page has one entry per non-empty replica: topic id (16 bytes), partition (u32) and size (f64).

import { viewOf } from "../../base/arrays.ts";
import { type NodeId, type Slot, slot as slotOf, topicId } from "../../base/ids.ts";
import { remoteReadMsMax, retryIntervalMs } from "../../base/limits.ts";
import { Signal, type Steps } from "../../base/steps.ts";
import { readUuid, writeUuid } from "../../wire/text.ts";
import type { DiskUsage } from "../metadata/metadata.ts";
import type { MessageOf } from "./peer_messages.ts";
import type { DiskCredit } from "./disk_credit.ts";
import type { Environment } from "./environment.ts";
import type { PeerChannel } from "./peer_channel.ts";

const entryBytes = 28;
const slotsPerPage = 1024;

/** The collection from one node. */
interface Scan {
  readonly node: NodeId;
  readonly partitions: Map<Slot, Map<NodeId, number>>;
  /** Null until the last page has arrived. */
  spareBytes: number | null;
  cursor: number;
  request: number;
  sendAt: number;
  respondedAt: number;
}

export class ReplicaSizes {
  readonly #env: Environment;
  readonly #peers: PeerChannel;
  readonly #local: { readonly disk: DiskCredit; bytesOf(slot: Slot): number };
  readonly #scans = new Set<Scan>();
  readonly #ticked = new Signal();
  #lastRequest = 0;

  constructor(
    env: Environment,
    peers: PeerChannel,
    local: { readonly disk: DiskCredit; bytesOf(slot: Slot): number },
  ) {
    this.#env = env;
    this.#peers = peers;
    this.#local = local;
  }

  /** Returns the usage of the active nodes, or the id of one that does not respond. */
  *collect(): Steps<DiskUsage | NodeId> {
    const { image, now } = this.#env;
    const partitions = new Map<Slot, Map<NodeId, number>>();
    const spareBytes = new Map<NodeId, number>();
    const active = [...image.nodes()].filter(({ state }) => state === "active");
    const scans = active.map(
      ({ node }): Scan => ({
        node,
        partitions,
        spareBytes: null,
        cursor: 0,
        request: ++this.#lastRequest,
        sendAt: now,
        respondedAt: now,
      }),
    );
    for (const scan of scans) this.#scans.add(scan);
    for (const scan of scans) {
      while (this.#scans.has(scan)) yield* this.#ticked.wait();
      if (scan.spareBytes === null) return scan.node;
      spareBytes.set(scan.node, scan.spareBytes);
    }
    return { partitions, spareBytes };
  }

  tick(): void {
    const { image, now } = this.#env;
    for (const scan of this.#scans) {
      const [topic] = image.topics();
      const slot = topic?.slotOf(0);
      if (slot === undefined) scan.spareBytes = 0;
      if (slot === undefined || now - scan.respondedAt > remoteReadMsMax) this.#scans.delete(scan);
      else if (now >= scan.sendAt) {
        scan.sendAt = now + 3 * retryIntervalMs;
        this.#peers.send(scan.node, {
          kind: "sizes-request",
          slot,
          request: scan.request,
          cursor: scan.cursor,
        });
      }
    }
    this.#ticked.notify();
  }

  onRequest(from: NodeId, message: MessageOf<"sizes-request">): void {
    const { image } = this.#env;
    const end = Math.min(image.slotCount, message.cursor + slotsPerPage);
    const page = new Uint8Array(slotsPerPage * entryBytes);
    const view = viewOf(page);
    let at = 0;
    for (let index = message.cursor; index < end; index += 1) {
      const slot = slotOf(index);
      const topic = image.slotTopic(slot);
      const bytes = this.#local.bytesOf(slot);
      if (topic === undefined || bytes === 0) continue;
      writeUuid(page, at, topic.id);
      view.setUint32(at + 16, image.slotPartition(slot), true);
      view.setFloat64(at + 20, bytes, true);
      at += entryBytes;
    }
    this.#peers.send(from, {
      ...message,
      kind: "sizes-response",
      cursor: end < image.slotCount ? end : 0,
      spareBytes: this.#spareBytes(),
      sizes: page.subarray(0, at),
    });
  }

  /** One round of a rebalance may fill half of the free space. */
  #spareBytes(): number {
    const { isWritable, freeBytes } = this.#local.disk;
    if (!isWritable) return 0;
    return freeBytes < 0 ? Number.MAX_SAFE_INTEGER : Math.floor(freeBytes / 2);
  }

  onResponse(
    from: NodeId,
    { request, cursor, spareBytes, sizes }: MessageOf<"sizes-response">,
  ): void {
    const { image, now } = this.#env;
    const scan = this.#scans
      .values()
      .find((each) => each.request === request && each.node === from);
    if (scan === undefined) return;
    const view = viewOf(sizes);
    for (let at = 0; at + entryBytes <= sizes.byteLength; at += entryBytes) {
      const slot = image
        .topicById(topicId(readUuid(view, at)))
        ?.slotOf(view.getUint32(at + 16, true));
      if (slot === undefined) continue;
      const byNode = scan.partitions.get(slot) ?? new Map<NodeId, number>();
      scan.partitions.set(slot, byNode.set(from, view.getFloat64(at + 20, true)));
    }
    scan.cursor = cursor;
    scan.request = ++this.#lastRequest;
    scan.sendAt = now;
    scan.respondedAt = now;
    if (cursor > 0) return;
    scan.spareBytes = spareBytes;
    this.#scans.delete(scan);
  }
}
