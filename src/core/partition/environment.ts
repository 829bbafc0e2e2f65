// The part of the data node that every component may use: metadata, time and effects.

import {
  type Command,
  isOffline,
  type Outcome,
  type OutcomeOf,
} from "../../contracts/host/commands.ts";
import type { Callbacks } from "../../base/callbacks.ts";
import type { NodeId, Slot } from "../../base/ids.ts";
import { erasureIntervalMs } from "../../limits/limits.ts";
import type { Effects } from "../../contracts/host/node_contract.ts";
import type { Budgets } from "../../limits/memory_plan.ts";
import type { WorkQueue } from "../../limits/work_queue.ts";
import type { Settings } from "../../contracts/host/settings.ts";
import { type ClusterImage, isImpaired, type Topic } from "../metadata/metadata.ts";

export interface Environment {
  readonly settings: Settings;
  /** The node's memory pools, which the core and the server share. */
  readonly budgets: Budgets;
  readonly work: WorkQueue;
  /** Committed metadata, as far as this node has applied it. */
  readonly image: ClusterImage;
  /** Available only during a step. */
  readonly effects: Effects;
  /** Monotonic time of the last tick, in milliseconds. */
  readonly now: number;
  /** The cluster's time at the last tick, in Unix ms: `ClusterClock.stamp`. Expiry needs its `time`. */
  readonly wall: number;
  /** This machine's clock at the last tick, in Unix ms. It may be wrong. */
  readonly ownWall: number;
  /** `then` gets true once all metadata committed before the call is applied, or false on failure. */
  readonly metadataBarrier: { wait(then: (isCurrent: boolean) => void): void };
  /** The commands whose `done` has not run yet. */
  readonly proposals: Pick<Callbacks<Outcome>, "lastId" | "oldestId">;
  /** Proposes a metadata command. `done` runs in a later step, after the result is applied here. */
  propose<C extends Command>(command: C, done: (outcome: OutcomeOf<C>) => void): void;
}

/** Logs an event with the partition's topic name and index. */
export function logPartition(
  { image, effects }: Environment,
  slot: Slot,
  ...[level, event, fields]: Parameters<Effects["log"]>
): void {
  const topic = image.slotTopic(slot)?.name ?? "";
  effects.log(level, event, { topic, partition: image.slotPartition(slot), ...fields });
}

/** Whether the partition's batches must be synced to disk before they are acknowledged. */
export function isSynced({ image }: Environment, slot: Slot): boolean {
  return image.slotTopic(slot)?.durability !== "os";
}

/** The topic's deleted records leave the disk at multiples of this time (ADR 83). */
export function erasureIntervalOf({ settings }: Environment, { configs }: Topic): number {
  const lagMs = configs.compacts || configs.isErasable ? configs.maxCompactionLagMs : Infinity;
  const nodeMs = settings.erasureIntervalMs ?? erasureIntervalMs.default;
  return Math.max(erasureIntervalMs.min, Math.min(nodeMs, lagMs));
}

export function isOnline({ image }: Environment, node: NodeId): boolean {
  return !isOffline(image.nodeOf(node)?.state ?? "lost");
}

/** Whether a request that needs the node's disk can expect a prompt response. */
export function isResponsive(env: Environment, node: NodeId): boolean {
  return isOnline(env, node) && !isImpaired(env.image.nodeOf(node));
}
