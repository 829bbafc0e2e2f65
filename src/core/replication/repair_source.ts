// Admits other nodes' repair requests to the disk, which they share with consumers.
//
// Invariant: at most one large digest and one large run of batches, or `readsInFlightMax` small ones of
// each, are being read for repair, however many nodes request them and however often they retry. A slow
// disk therefore causes no extra work.

import type { NodeId, Slot } from "../../base/ids.ts";
import type { ReplicationEffects } from "./effects.ts";
import type { MemberReads } from "./member_reads.ts";
import type { MessageOf } from "./messages.ts";
import type { RepairTask } from "./repair_task.ts";
import { RepairThrottle } from "./repair_throttle.ts";
import type { Throttle } from "./throttle.ts";

type Request = MessageOf<"digest-request" | "batch-request">;

interface Waiting {
  readonly from: NodeId;
  readonly message: Request;
  leftMs: number;
}

/** A node that still needs the response repeats its request more often than this. */
const waitMsMax = 3000;
export const runBytesMax = 1024 * 1024;
export const readsInFlightMax = 4;

interface Read {
  readonly key: string;
  readonly kind: Request["kind"];
  /** The weights of each kind add up to at most 1. */
  readonly weight: number;
  readonly throttle: Throttle;
}

export class RepairSource {
  /** Outgoing repair traffic. */
  readonly throttle: RepairThrottle;
  private readonly member: MemberReads;
  private readonly tasks: ReadonlyMap<Slot, RepairTask>;
  /** In order of first arrival. */
  private readonly waiting = new Map<string, Waiting>();
  /** By the id of the member's disk read. */
  private readonly reads = new Map<number, Read>();

  constructor(member: MemberReads, tasks: ReadonlyMap<Slot, RepairTask>, bytesPerMs: number) {
    this.member = member;
    this.tasks = tasks;
    this.throttle = new RepairThrottle(bytesPerMs);
  }

  receive(from: NodeId, message: Request, effects: ReplicationEffects): void {
    const start = message.kind === "digest-request" ? message.from : message.base;
    const key = `${from}/${message.kind}/${message.slot}/${start}`;
    if (this.reads.values().some((read) => read.key === key)) return;
    if (message.kind === "batch-request" && this.member.isServing(from, message)) return;
    this.waiting.set(key, { from, message, leftMs: waitMsMax });
    this.admit(effects);
  }

  /** Call after the member has handled any disk read, with the size of the batches in it. */
  onRead(request: number, bytes: number, effects: ReplicationEffects): void {
    this.reads.get(request)?.throttle.take(bytes);
    if (this.reads.delete(request)) this.admit(effects);
  }

  tick(elapsedMs: number, effects: ReplicationEffects): void {
    this.throttle.tick(elapsedMs);
    for (const [key, waiting] of this.waiting) {
      waiting.leftMs -= elapsedMs;
      if (waiting.leftMs <= 0) this.waiting.delete(key);
    }
    this.admit(effects);
  }

  private admit(effects: ReplicationEffects): void {
    if (this.waiting.size === 0) return;
    const room = { "digest-request": 1, "batch-request": 1 };
    for (const { kind, weight } of this.reads.values()) room[kind] -= weight;
    for (const [key, { from, message }] of this.waiting) {
      const { kind, slot } = message;
      const throttle = this.throttle.of(
        kind === "batch-request" && this.tasks.get(slot)?.isMovingTo(from, message.base) === true,
      );
      if (kind === "batch-request" && !throttle.hasCredit) continue;
      const bytesLimit = Math.min(runBytesMax, throttle.burstBytes);
      const bytesMax =
        kind === "batch-request" ? Math.min(bytesLimit, message.bytesMax || Infinity) : 0;
      const readsEveryBatch = kind === "digest-request" && message.shift === 0;
      const weight = readsEveryBatch ? 1 : Math.max(1 / readsInFlightMax, bytesMax / bytesLimit);
      // Also if it does not fit, so that smaller requests cannot starve it.
      room[kind] -= weight;
      if (room[kind] < 0) continue;
      this.waiting.delete(key);
      const id =
        message.kind === "digest-request"
          ? this.member.serveDigest(from, message, effects)
          : this.member.serveRun(from, message, bytesMax, effects);
      if (id !== null) this.reads.set(id, { key, kind, weight, throttle });
      else room[kind] += weight;
    }
  }
}
