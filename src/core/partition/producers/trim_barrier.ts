// Delays a trim until a write quorum has synced a producer snapshot at or above its offset (ADR 14).
// The next leader could otherwise learn of the deleted batches neither from a snapshot nor from the log.
//
// A trim frees space, so it goes ahead if the disk is full, too few replicas are online, or the snapshot
// takes too long. A load that then misses batches calls `ProducerTable.markSkipped`.

import { ErrorCode } from "../../../base/error_code.ts";
import type { NodeId, Offset, Slot } from "../../../base/ids.ts";
import { copysetAt } from "../../../contracts/log/copyset.ts";
import { retryIntervalMs, trimSnapshotWaitMsMax } from "../../../limits/limits.ts";
import type { DiskCredit } from "../disk_credit.ts";
import { type Environment, isResponsive, logPartition } from "../environment.ts";
import type { PartitionFeature } from "../features.ts";
import type { PeerChannel } from "../peers/peer_channel.ts";
import type { MessageOf } from "../peers/peer_messages.ts";
import type { PeerRequest } from "../peers/peer_requests.ts";
import type { ProducerStates } from "./producer_state.ts";
import type { Snapshot } from "./producer_state_source.ts";

interface Logs {
  readonly disk: DiskCredit;
  readonly peers: PeerChannel;
  readonly producers: ProducerStates;
  isLeader(slot: Slot): boolean;
  isOpen(slot: Slot): boolean;
  highWatermarkOf(slot: Slot): Offset;
}

interface Waiter {
  readonly to: Offset;
  readonly then: (code: number) => void;
}

/** One attempt to save a snapshot. Its states follow in this order. */
interface Save {
  state:
    | { readonly kind: "opening" | "loading" | "committing" }
    | { readonly kind: "syncing"; readonly request: PeerRequest };
  /** Monotonic ms. */
  readonly deadline: number;
  readonly waiters: Waiter[];
}

export class TrimBarrier implements PartitionFeature {
  readonly #env: Environment;
  readonly #logs: Logs;
  readonly #saves = new Map<Slot, Save>();
  /** The offset of this leadership's last saved snapshot. Retention is usually far below it. */
  readonly #savedAt = new Map<Slot, Offset>();

  constructor(env: Environment, logs: Logs) {
    this.#env = env;
    this.#logs = logs;
  }

  /**
   * Calls `then` with NONE once the leader may delete the committed offsets below `to`, possibly before
   * this returns. Fails with NOT_LEADER_OR_FOLLOWER or UNKNOWN_TOPIC_OR_PARTITION.
   */
  wait(slot: Slot, to: Offset, then: Waiter["then"]): void {
    const { image, now } = this.#env;
    const coveredTo = Math.max(this.#savedAt.get(slot) ?? 0, image.logStartOf(slot));
    if (to <= coveredTo) return then(ErrorCode.NONE);
    // An unclean election has truncated the log since the caller chose `to`.
    if (to > this.#logs.highWatermarkOf(slot)) return then(ErrorCode.NOT_LEADER_OR_FOLLOWER);
    const save = this.#saves.get(slot) ?? {
      state: { kind: "opening" },
      deadline: now + trimSnapshotWaitMsMax,
      waiters: [],
    };
    this.#saves.set(slot, save);
    save.waiters.push({ to, then });
    this.#advance(slot, save);
  }

  tick(): void {
    for (const [slot, save] of this.#saves) this.#advance(slot, save);
  }

  onLeadershipLost(slot: Slot, code: number): void {
    this.#savedAt.delete(slot);
    for (const { then } of this.#end(slot)) then(code);
  }

  onRemoved(slot: Slot, code: number): void {
    this.onLeadershipLost(slot, code);
  }

  #advance(slot: Slot, save: Save): void {
    const { producers, disk } = this.#logs;
    if (!this.#logs.isLeader(slot))
      return this.onLeadershipLost(slot, ErrorCode.NOT_LEADER_OR_FOLLOWER);
    if (!disk.isWritable) return this.#giveUp(slot, "the disk is full");
    const delayMs = save.state.kind === "syncing" ? save.state.request.delayMs() : 0;
    if (this.#env.now >= save.deadline + delayMs)
      return this.#giveUp(slot, `timed out while ${save.state.kind}`);
    if (save.state.kind === "opening" && this.#logs.isOpen(slot) && producers.loadIfCheap(slot))
      save.state = { kind: "loading" };
    if (save.state.kind !== "loading" || producers.isLoading(slot)) return;
    if (!producers.isLoaded(slot)) return this.#giveUp(slot, "producer state is not loaded");
    save.state = { kind: "committing" };
    producers.takeSnapshot(slot, (snapshot) => {
      if (this.#saves.get(slot) === save) this.#sync(slot, save, snapshot);
      else producers.sendSnapshot(slot, snapshot);
    });
  }

  #sync(slot: Slot, save: Save, snapshot: Snapshot): void {
    const { peers } = this.#logs;
    const placement = this.#env.image.placementOf(slot);
    const pending = new Set<NodeId>(copysetAt(placement, snapshot.at));
    let durableCount = 0;
    const decide = (): void => {
      if (durableCount >= placement.writeQuorum) {
        this.#savedAt.set(slot, snapshot.at);
        // A trim that arrived later may need another snapshot.
        for (const { to, then } of this.#end(slot)) this.wait(slot, to, then);
      } else if (!pending.values().some((node) => isResponsive(this.#env, node)))
        this.#giveUp(slot, "too few replicas are online and have space");
    };
    const request: PeerRequest = peers.requests.open({
      responses: ["snapshot-sync-response"],
      resendMs: 2 * retryIntervalMs,
      send: () => {
        // Backs off, because a snapshot can have megabytes.
        request.resendAt += this.#env.now - request.startedAt;
        for (const to of pending) {
          peers.send(to, { kind: "snapshot-sync-request", slot, request: request.id, ...snapshot });
          request.watch(to);
        }
        decide();
      },
      onResponse: (from, { isDurable }: MessageOf<"snapshot-sync-response">) => {
        if (pending.delete(from) && isDurable) durableCount += 1;
        decide();
      },
    });
    save.state = { kind: "syncing", request };
    request.send();
  }

  #giveUp(slot: Slot, because: string): void {
    for (const { to, then } of this.#end(slot)) {
      logPartition(this.#env, slot, "info", "trim-without-snapshot", { offset: to, because });
      then(ErrorCode.NONE);
    }
  }

  #end(slot: Slot): readonly Waiter[] {
    const save = this.#saves.get(slot);
    this.#saves.delete(slot);
    if (save?.state.kind === "syncing") save.state.request.end();
    return save?.waiters ?? [];
  }
}
