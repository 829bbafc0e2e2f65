// Collects the size of every replica in the cluster. It runs only for a rebalance or a restore, so that
// nothing has to be reported periodically.
//
// A page has one entry per non-empty replica: topic id (16 bytes), partition (u32) and size (f64).
// An entry of size 0 is a leader's promise that the partition has no records and accepts none.

import { viewOf } from "../../base/arrays.ts";
import { type NodeId, type Offset, type Slot, slot as slotOf, topicId } from "../../base/ids.ts";
import { run, Signal, type Steps } from "../../base/steps.ts";
import { readUuid, writeUuid } from "../../wire/text.ts";
import type { DiskUsage } from "../metadata/metadata.ts";
import type { MessageOf } from "./peers/peer_messages.ts";
import type { DiskCredit } from "./disk_credit.ts";
import type { Environment } from "./environment.ts";
import type { MessageHandlers, PartitionFeature } from "./features.ts";
import type { PeerChannel } from "./peers/peer_channel.ts";

const entryBytes = 28;
const slotsPerPage = 1024;

interface Sizes {
  readonly partitions: Map<Slot, Map<NodeId, number>>;
  /** The partitions that stay empty for as long as `isReplacingTopics` holds. */
  readonly frozen: Set<Slot>;
}

interface LocalLogs {
  readonly disk: DiskCredit;
  bytesOf(slot: Slot): number;
  isOpen(slot: Slot): boolean;
  endOf(slot: Slot): Offset;
}

export class ReplicaSizes implements PartitionFeature {
  readonly messages: MessageHandlers = {
    "sizes-request": (from, message) => this.#onRequest(from, message),
  };
  readonly #env: Environment;
  readonly #peers: PeerChannel;
  readonly #local: LocalLogs;
  readonly #ticked = new Signal();

  constructor(env: Environment, peers: PeerChannel, local: LocalLogs) {
    this.#env = env;
    this.#peers = peers;
    this.#local = local;
  }

  /** Returns the usage of the active nodes, or the id of one that does not respond. */
  *collect(): Steps<(DiskUsage & Sizes) | NodeId> {
    const sizes: Sizes = { partitions: new Map(), frozen: new Set() };
    const spareBytes = new Map<NodeId, number>();
    const unresponsive: NodeId[] = [];
    const active = [...this.#env.image.nodes()].filter(({ state }) => state === "active");
    for (const { node } of active)
      run(this.#scan(node, sizes), (bytes) =>
        bytes === null ? unresponsive.push(node) : spareBytes.set(node, bytes),
      );
    while (spareBytes.size < active.length && unresponsive.length === 0) yield* this.#ticked.wait();
    return unresponsive[0] ?? { ...sizes, spareBytes };
  }

  /** Requests one page per tick. Returns the node's spare bytes, or null if it does not respond. */
  *#scan(node: NodeId, { partitions, frozen }: Sizes): Steps<number | null> {
    const { image } = this.#env;
    const anySlot = (): Slot | undefined => Iterator.from(image.topics()).next().value?.slotOf(0);
    for (let cursor = 0; ;) {
      yield* this.#ticked.wait();
      const first = anySlot();
      if (first === undefined) return 0;
      const page = yield* this.#peers.requests.call<MessageOf<"sizes-response">>(
        node,
        "sizes-response",
        (request) => ({ kind: "sizes-request", slot: anySlot() ?? first, request, cursor }),
      );
      if (page === null) return null;
      const view = viewOf(page.sizes);
      for (let at = 0; at + entryBytes <= view.byteLength; at += entryBytes) {
        const topic = image.topicById(topicId(readUuid(view, at)));
        const slot = topic?.slotOf(view.getUint32(at + 16, true));
        if (slot === undefined) continue;
        const bytes = view.getFloat64(at + 20, true);
        if (bytes === 0) frozen.add(slot);
        else
          partitions.set(
            slot,
            (partitions.get(slot) ?? new Map<NodeId, number>()).set(node, bytes),
          );
      }
      if (page.cursor === 0) return page.spareBytes;
      cursor = page.cursor;
    }
  }

  tick(): void {
    this.#ticked.notify();
  }

  #onRequest(from: NodeId, message: MessageOf<"sizes-request">): void {
    const { image } = this.#env;
    const end = Math.min(image.slotCount, message.cursor + slotsPerPage);
    const page = new Uint8Array(slotsPerPage * entryBytes);
    const view = viewOf(page);
    let at = 0;
    for (let index = message.cursor; index < end; index += 1) {
      const slot = slotOf(index);
      const topic = image.slotTopic(slot);
      const bytes = this.#local.bytesOf(slot);
      if (topic === undefined || (bytes === 0 && !this.#isFrozen(slot))) continue;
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

  /**
   * A replica's size misses the batches that are in flight, but an open leader's end offset does not.
   * Any later leader has also applied the restore's first entry, which precedes its election.
   */
  #isFrozen(slot: Slot): boolean {
    const { image } = this.#env;
    if (!image.isReplacingTopics || !this.#local.isOpen(slot)) return false;
    return this.#local.endOf(slot) === image.logStartOf(slot);
  }

  /** One round of a rebalance may fill half of the free space, which a machine's nodes may share. */
  #spareBytes(): number {
    const { isWritable, freeBytes } = this.#local.disk;
    if (!isWritable) return 0;
    const { image, settings } = this.#env;
    const sharers = Math.max(1, image.nodesOn(image.machineOf(settings.nodeId)).length);
    return freeBytes < 0 ? Number.MAX_SAFE_INTEGER : Math.floor(freeBytes / 2 / sharers);
  }
}
