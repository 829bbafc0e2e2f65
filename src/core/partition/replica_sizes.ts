// Collects the size of every replica in the cluster. It runs only when a rebalance is planned, so that
// nothing has to be reported periodically.
//
// A page has one entry per non-empty replica: topic id (16 bytes), partition (u32) and size (f64).

import { viewOf } from "../../base/arrays.ts";
import { type NodeId, type Slot, slot as slotOf, topicId } from "../../base/ids.ts";
import { run, Signal, type Steps } from "../../base/steps.ts";
import { readUuid, writeUuid } from "../../wire/text.ts";
import type { DiskUsage } from "../metadata/metadata.ts";
import type { MessageOf } from "./peer_messages.ts";
import type { DiskCredit } from "./disk_credit.ts";
import type { Environment } from "./environment.ts";
import type { MessageHandlers, PartitionFeature } from "./features.ts";
import type { PeerChannel } from "./peer_channel.ts";

const entryBytes = 28;
const slotsPerPage = 1024;

type Sizes = Map<Slot, Map<NodeId, number>>;

export class ReplicaSizes implements PartitionFeature {
  readonly messages: MessageHandlers = {
    "sizes-request": (from, message) => this.#onRequest(from, message),
  };
  readonly #env: Environment;
  readonly #peers: PeerChannel;
  readonly #local: { readonly disk: DiskCredit; bytesOf(slot: Slot): number };
  readonly #ticked = new Signal();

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
    const partitions: Sizes = new Map();
    const spareBytes = new Map<NodeId, number>();
    const unresponsive: NodeId[] = [];
    const active = [...this.#env.image.nodes()].filter(({ state }) => state === "active");
    for (const { node } of active)
      run(this.#scan(node, partitions), (bytes) =>
        bytes === null ? unresponsive.push(node) : spareBytes.set(node, bytes),
      );
    while (spareBytes.size < active.length && unresponsive.length === 0) yield* this.#ticked.wait();
    return unresponsive[0] ?? { partitions, spareBytes };
  }

  /** Requests one page per tick. Returns the node's spare bytes, or null if it does not respond. */
  *#scan(node: NodeId, partitions: Sizes): Steps<number | null> {
    const { image } = this.#env;
    const anySlot = (): Slot | undefined => Iterator.from(image.topics()).next().value?.slotOf(0);
    for (let cursor = 0; ; ) {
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
        const byNode = partitions.get(slot) ?? new Map<NodeId, number>();
        partitions.set(slot, byNode.set(node, view.getFloat64(at + 20, true)));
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
}
