// Transfers this node's partitions to other leaders before it stops, like Kafka's controlled shutdown.
// The node still takes part in sealing their epochs, and no client waits for the failure detector.

import { nodesetOf } from "../../../contracts/log/copyset.ts";
import { type NodeId, type Slot, slot as slotOf } from "../../../base/ids.ts";
import { canLead, hasRecords, leaderPool, type Node } from "../../metadata/metadata.ts";
import type { Environment } from "../../partition/partition.ts";

const partitionsPerCommandMax = 500;

export class Handover {
  readonly #env: Environment;
  /** The number of partitions that each possible successor leads. */
  readonly #leaders = new Map<NodeId, number>();
  #successors: readonly Node[] = [];
  readonly #queued: Slot[] = [];
  /** Partitions whose new leader has not opened its epoch yet. */
  #inFlight: Slot[] = [];
  #isProposing = false;

  constructor(env: Environment) {
    this.#env = env;
  }

  get remainingCount(): number {
    return this.#queued.length + this.#inFlight.length;
  }

  /** Whether this node still leads a partition that it tries to hand over. */
  get isLeading(): boolean {
    const { image, settings } = this.#env;
    return [...this.#queued, ...this.#inFlight].some(
      (slot) => image.slotTopic(slot) !== undefined && image.isLedBy(slot, settings.nodeId),
    );
  }

  start(): void {
    const { image, settings } = this.#env;
    this.#successors = [...image.nodes()].filter(
      (each) => each.node !== settings.nodeId && canLead(each),
    );
    for (const { node } of this.#successors) this.#leaders.set(node, 0);
    if (this.#leaders.size === 0) return;
    for (const { slots } of image.topics())
      for (const slot of Array.from(slots, slotOf)) {
        if (image.isLedBy(slot, settings.nodeId)) this.#queued.push(slot);
        else this.#count(image.leaderOf(slot));
      }
    this.tick();
  }

  tick(): void {
    const { image, settings } = this.#env;
    if (this.remainingCount === 0 || this.#isProposing) return;
    this.#inFlight = this.#inFlight.filter(
      (slot) => image.slotTopic(slot) !== undefined && image.epochStateOf(slot) !== "open",
    );
    const partitions = [];
    for (const slot of this.#queued.splice(0, partitionsPerCommandMax - this.#inFlight.length)) {
      const topic = image.slotTopic(slot)?.id;
      if (topic === undefined || !image.isLedBy(slot, settings.nodeId)) continue;
      const leader = this.#successorOf(slot);
      if (leader === undefined) continue;
      this.#count(leader);
      this.#inFlight.push(slot);
      partitions.push({ topic, partition: image.slotPartition(slot), leader });
    }
    if (partitions.length === 0) return;
    this.#isProposing = true;
    this.#env.propose({ kind: "transfer", partitions }, () => (this.#isProposing = false));
  }

  #successorOf(slot: Slot): NodeId | undefined {
    const { image, settings } = this.#env;
    const { table } = image.placementOf(slot);
    const candidates =
      table.strategy === "per_partition"
        ? nodesetOf(table).filter(
            (node) => this.#leaders.has(node) && hasRecords(image, slot, node),
          )
        : leaderPool(this.#successors, table.strategy).map(({ node }) => node);
    // The other nodes of this machine are probably stopping too.
    const machine = image.machineOf(settings.nodeId);
    const elsewhere = candidates.filter((node) => image.machineOf(node) !== machine);
    return (elsewhere.length > 0 ? elsewhere : candidates).sort(
      (a, b) => (this.#leaders.get(a) ?? 0) - (this.#leaders.get(b) ?? 0),
    )[0];
  }

  #count(leader: NodeId): void {
    const count = this.#leaders.get(leader);
    if (count !== undefined) this.#leaders.set(leader, count + 1);
  }
}
