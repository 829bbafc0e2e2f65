// Collects what the status of a partition depends on besides the metadata, and decides what this node
// tells clients about the other nodes (ADR 68).

import type { NodeId, Slot } from "../../../base/ids.ts";
import { formerLeaderAdvertiseMs } from "../../../limits/limits.ts";
import { isOffline } from "../../../contracts/host/commands.ts";
import type { ControllerState } from "../../../contracts/host/node_contract.ts";
import type { MetadataRecordOf } from "../../../../proto/records/metadata.ts";
import {
  type Node,
  type Observations,
  PartitionStatuses,
  type Topic,
} from "../../metadata/metadata.ts";
import type { Environment } from "../../partition/partition.ts";

export const sampleMs = 1000;
/** Work that is stuck for this many samples is reported. A failover takes about one. */
export const stallSamples = 5;
/** Leaders that cannot commit resign within this many samples of each other. */
const resignSamples = 4;
const repeatedFailoversMin = 3;
/** An admin tool makes fewer requests, and a client that waits for a leader makes more. */
const leaderlessResponsesMax = 4;

/** Failovers of one partition that follow each other with nothing committed in between. */
interface Failovers {
  readonly start: number;
  epoch: number;
  count: number;
  /** Samples since the first and since the last failover, and since the partition was last open. */
  sinceFirst: number;
  sinceLast: number;
  sinceOpen: number;
}

export class Availability implements Observations {
  controller: ControllerState = { hasController: true, stopped: [], unreachable: [] };
  readonly failingOver = new Map<Slot, "stalled" | "repeated">();
  /** Changes whenever one of the fields above does. */
  version = 0;
  readonly #env: Environment;
  readonly #failovers = new Map<Slot, Failovers>();
  /** When the controller last took leaderships from each node. */
  readonly #deposedAt = new Map<NodeId, number>();
  /** By connection: Metadata responses that could not help the client. */
  readonly #leaderlessResponses = new Map<number, number>();

  constructor(env: Environment) {
    this.#env = env;
  }

  /** Valid during the current step. */
  statuses(): PartitionStatuses {
    return new PartitionStatuses(this.#env.image, this);
  }

  onControllerChange(state: ControllerState): void {
    this.controller = state;
    this.version += 1;
    this.#leaderlessResponses.clear();
  }

  onEpochsChange(slot: Slot): void {
    const { image } = this.#env;
    const known = this.#failovers.get(slot);
    const start = image.targetStartOf(slot);
    if (image.epochStateOf(slot) === "open") {
      if (known !== undefined) known.sinceOpen = 0;
      if (known?.start !== start) this.#failovers.delete(slot);
      if (this.failingOver.has(slot)) this.#classify(slot);
      return;
    }
    // A partition without other replicas stays unsealed until it is first used.
    if (image.isOnlyOn(slot, image.leaderOf(slot))) return;
    const epoch = image.epochOf(slot);
    if (known === undefined) {
      const samples = { sinceFirst: 0, sinceLast: 0, sinceOpen: 0 };
      this.#failovers.set(slot, { start, epoch, count: 1, ...samples });
    } else if (known.epoch !== epoch) {
      known.epoch = epoch;
      known.count += 1;
      known.sinceLast = 0;
    }
  }

  onTopicDeleted(topic: Topic): void {
    for (const slot of topic.partitionSlots())
      if (this.#failovers.delete(slot)) this.#classify(slot);
  }

  /** Call every `sampleMs`. Counting samples leaves out the time in which this node was paused. */
  sample(): void {
    const { image } = this.#env;
    for (const [slot, failovers] of this.#failovers) {
      const isRecovering = image.epochStateOf(slot) !== "open";
      failovers.sinceFirst += 1;
      failovers.sinceLast += 1;
      if (isRecovering) failovers.sinceOpen += 1;
      else if (failovers.sinceLast >= resignSamples) this.#failovers.delete(slot);
      this.#classify(slot);
    }
  }

  #classify(slot: Slot): void {
    const { count = 0, sinceFirst = 0, sinceOpen = 0 } = this.#failovers.get(slot) ?? {};
    const isRepeated = count >= repeatedFailoversMin && sinceFirst >= stallSamples;
    const kind = sinceOpen >= stallSamples ? "stalled" : isRepeated ? "repeated" : undefined;
    if (kind === this.failingOver.get(slot)) return;
    this.version += 1;
    if (kind === undefined) this.failingOver.delete(slot);
    else this.failingOver.set(slot, kind);
  }

  onMoves({ moves }: MetadataRecordOf<"moves">): void {
    for (const { leader, to } of moves)
      if (to.some((next) => next.leader !== leader)) this.#deposedAt.set(leader, this.#env.now);
  }

  /** The brokers that clients can connect to, as far as this node knows. */
  liveNodes(): readonly Node[] {
    return [...this.#env.image.nodes()].filter((each) => this.#isLive(each));
  }

  /**
   * The brokers of a Metadata response. A node that failed as a leader stays until its clients have
   * moved, because librdkafka waits a second before its next refresh if its leader is missing from
   * the list. The node cannot stay for long, because admin clients send some requests to every listed
   * broker. A node that shut down cleanly had already transferred its leaderships.
   */
  advertisedNodes(): readonly Node[] {
    const { image, now } = this.#env;
    return [...image.nodes()].filter(
      (each) =>
        this.#isLive(each) ||
        now < (this.#deposedAt.get(each.node) ?? -Infinity) + formerLeaderAdvertiseMs,
    );
  }

  #isLive({ node, state }: Node): boolean {
    if (node === this.#env.settings.nodeId) return true;
    return !isOffline(state) && !this.controller.stopped.includes(node);
  }

  /** Counts a Metadata response that cannot help the client. Returns true after too many. */
  countLeaderlessResponse(connection: number): boolean {
    const count = (this.#leaderlessResponses.get(connection) ?? 0) + 1;
    this.#leaderlessResponses.set(connection, count);
    return count > leaderlessResponsesMax;
  }

  /**
   * A producer that knows the epoch ignores a response without a leader, and would wait for another
   * timeout after each one. So its first such response already counts as too many.
   */
  onProduceExpired(connection: number): void {
    if (this.controller.unreachable.length > 0)
      this.#leaderlessResponses.set(connection, leaderlessResponsesMax);
  }

  onConnectionClosed(connection: number): void {
    this.#leaderlessResponses.delete(connection);
  }
}
