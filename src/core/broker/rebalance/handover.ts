// Transfers this node's partitions to other leaders before it stops, like Kafka's controlled shutdown.
// The node still takes part in sealing their epochs, and no client waits for the failure detector.
//
// The node also records in the metadata that it is stopping, so that it gets no
// leadership, and later that it has finished its writes, so that its peers can exit (ADR 191).

import { isOffline } from "../../../contracts/host/commands.ts";
import { nodesetOf } from "../../../contracts/log/copyset.ts";
import type { NodeId, Slot } from "../../../base/ids.ts";
import { retryIntervalMs } from "../../../limits/limits.ts";
import { portionOf } from "../../../limits/portions.ts";
import { canLead, hasRecords, leaderPool, type Node } from "../../metadata/metadata.ts";
import type { Environment } from "../../partition/partition.ts";

export class Handover {
  /** The partitions whose next leader has opened its epoch. */
  transferredCount = 0;
  readonly #env: Environment;
  /** What the metadata should say about this node. Null until it begins to stop. */
  #mark: { readonly hasFinishedWrites: boolean } | null = null;
  #nextMarkAt = 0;
  #hasStarted = false;
  /** The number of partitions that each node leads. */
  readonly #leaderCounts = new Map<NodeId, number>();
  #queued: Slot[] = [];
  /** The successor of each partition that has been offered, until it has opened its epoch. */
  readonly #inFlight = new Map<Slot, NodeId>();
  #isProposing = false;
  /** A shutdown polls `isLeading`, which visits every partition. */
  #leading: { readonly index: number; readonly isLeading: boolean } | null = null;

  constructor(env: Environment) {
    this.#env = env;
  }

  get remainingCount(): number {
    return this.#queued.length + this.#inFlight.size;
  }

  /** Until this node is marked as stopping, it can still get partitions. */
  get isBusy(): boolean {
    return this.remainingCount > 0 || this.#isProposing;
  }

  /** Whether this node leads a partition whose writes need other nodes. */
  get isLeading(): boolean {
    const { image, settings } = this.#env;
    if (this.#leading?.index !== image.index) {
      const isLeading = this.#ledSlots().some((slot) => !image.isOnlyOn(slot, settings.nodeId));
      this.#leading = { index: image.index, isLeading };
    }
    return this.#leading.isLeading;
  }

  /**
   * Whether another node may have writes that need this one, and is about to finish them. If most nodes
   * are stopping, the signal has probably yet to reach the rest.
   */
  get isNeededByPeers(): boolean {
    if (this.#self?.isStopping !== true) return false;
    const online = [...this.#env.image.nodes()].filter(({ state }) => !isOffline(state));
    const stopping = online.filter(({ isStopping }) => isStopping);
    // This node counts too, because its peers wait until its own mark has committed.
    const awaited = 2 * stopping.length > online.length ? online : stopping;
    return awaited.some(({ hasFinishedWrites }) => !hasFinishedWrites);
  }

  /** Whether this node has partitions for nodes that may yet be marked as stopping too. */
  get hasUnmarkedSuccessors(): boolean {
    return this.#canMark && this.isLeading && this.#successors().length > 0;
  }

  mark(hasFinishedWrites: boolean): void {
    this.#mark = { hasFinishedWrites };
    this.#nextMarkAt = 0;
    this.tick();
  }

  start(): void {
    this.#hasStarted = true;
    this.#enqueue();
    this.tick();
  }

  tick(): void {
    if (this.#isProposing || this.#proposeMark() || this.remainingCount === 0) return;
    const { image, settings } = this.#env;
    const successors = this.#successors();
    this.#settle(successors);
    const partitions = [];
    const countMax = portionOf(settings, "handovers", this.remainingCount);
    for (const slot of this.#queued.splice(0, countMax - this.#inFlight.size)) {
      const topic = image.slotTopic(slot)?.id;
      if (topic === undefined || !image.isLedBy(slot, settings.nodeId)) continue;
      const leader = this.#successorOf(slot, successors);
      if (leader === undefined) continue;
      this.#count(leader);
      this.#inFlight.set(slot, leader);
      partitions.push({ topic, partition: image.slotPartition(slot), leader });
    }
    if (partitions.length === 0) return;
    this.#isProposing = true;
    this.#env.propose({ kind: "transfer", partitions }, () => (this.#isProposing = false));
  }

  /** Undefined until this process has registered. */
  get #self(): Node | undefined {
    const { image, settings } = this.#env;
    const self = image.nodeOf(settings.nodeId);
    return self?.bootId === settings.bootId ? self : undefined;
  }

  get #canMark(): boolean {
    return this.#self !== undefined && this.#env.image.nodeCount > 1;
  }

  /** Returns whether it has proposed. A mark that fails does not hold back the transfers. */
  #proposeMark(): boolean {
    if (this.#mark === null || this.#env.now < this.#nextMarkAt) return false;
    const self = this.#self;
    const { hasFinishedWrites } = this.#mark;
    if (self === undefined || !this.#canMark) return false;
    // No peer waits for a node that was never marked.
    const isDue = hasFinishedWrites ? self.isStopping && !self.hasFinishedWrites : !self.isStopping;
    if (!isDue) return false;
    const { node, incarnation } = self;
    this.#isProposing = true;
    this.#env.propose(
      { kind: "mark-stopping", node, incarnation, hasFinishedWrites },
      (outcome) => {
        this.#isProposing = false;
        if (outcome.kind === "rejected") this.#nextMarkAt = this.#env.now + retryIntervalMs;
        else if (this.#hasStarted && !hasFinishedWrites) this.#enqueue();
        if (this.#hasStarted) this.tick();
      },
    );
    return true;
  }

  #ledSlots(): Slot[] {
    const { image, settings } = this.#env;
    const slots: Slot[] = [];
    for (const topic of image.topics())
      for (const slot of topic.partitionSlots())
        if (image.isLedBy(slot, settings.nodeId)) slots.push(slot);
    return slots;
  }

  #enqueue(): void {
    const { image } = this.#env;
    if (this.#successors().length === 0) return;
    this.#queued = this.#ledSlots().filter((slot) => !this.#inFlight.has(slot));
    this.#leaderCounts.clear();
    for (const topic of image.topics())
      for (const slot of topic.partitionSlots()) this.#count(image.leaderOf(slot));
  }

  /** Ends the transfers that have succeeded or failed. One whose successor is stopping too gets another. */
  #settle(successors: readonly Node[]): void {
    const { image, settings } = this.#env;
    for (const [slot, successor] of this.#inFlight) {
      const isLed = image.isLedBy(slot, settings.nodeId);
      if (image.slotTopic(slot) === undefined) this.#inFlight.delete(slot);
      else if (isLed && !canLead(image.nodeOf(successor))) {
        this.#inFlight.delete(slot);
        this.#queued.push(slot);
      } else if (image.epochStateOf(slot) === "open" || successors.length === 0) {
        this.#inFlight.delete(slot);
        if (!isLed) this.transferredCount += 1;
      }
    }
    if (successors.length === 0) this.#queued = [];
  }

  #successors(): readonly Node[] {
    const { image, settings } = this.#env;
    return [...image.nodes()].filter((each) => each.node !== settings.nodeId && canLead(each));
  }

  #successorOf(slot: Slot, successors: readonly Node[]): NodeId | undefined {
    const { image, settings } = this.#env;
    const { table } = image.placementOf(slot);
    const candidates =
      table.strategy === "per_partition"
        ? nodesetOf(table).filter(
            (node) =>
              successors.some((each) => each.node === node) && hasRecords(image, slot, node),
          )
        : leaderPool(successors, table.strategy).map(({ node }) => node);
    // The other nodes of this machine are probably stopping too.
    const machine = image.machineOf(settings.nodeId);
    const elsewhere = candidates.filter((node) => image.machineOf(node) !== machine);
    return (elsewhere.length > 0 ? elsewhere : candidates).sort(
      (a, b) => (this.#leaderCounts.get(a) ?? 0) - (this.#leaderCounts.get(b) ?? 0),
    )[0];
  }

  #count(leader: NodeId): void {
    this.#leaderCounts.set(leader, (this.#leaderCounts.get(leader) ?? 0) + 1);
  }
}
