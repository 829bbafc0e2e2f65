// Admits other nodes' repair requests to the disk, which they share with consumers.
//
// Invariant: at most one large digest and one large run of batches, or `readsInFlightMax` small ones of
// each, are being read for repair, however many nodes request them and however often they retry. A slow
// disk therefore causes no extra work.

import type { NodeId } from "../../base/ids.ts";
import type { ReplicationEffects } from "./effects.ts";
import type { MemberReads } from "./member_reads.ts";
import type { MessageOf } from "./messages.ts";
import { Throttle } from "./throttle.ts";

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
}

export class RepairSource {
  /** Outgoing repair traffic. */
  readonly throttle: Throttle;
  private readonly member: MemberReads;
  /** In order of first arrival. */
  private readonly waiting = new Map<string, Waiting>();
  /** By the id of the member's disk read. */
  private readonly reads = new Map<number, Read>();

  constructor(member: MemberReads, bytesPerMs: number) {
    this.member = member;
    this.throttle = new Throttle(bytesPerMs);
  }

  receive(from: NodeId, message: Request, effects: ReplicationEffects): void {
    const start = message.kind === "digest-request" ? message.from : message.base;
    const key = `${from}/${message.kind}/${message.slot}/${start}`;
    if (this.reads.values().some((read) => read.key === key)) return;
    this.waiting.set(key, { from, message, leftMs: waitMsMax });
    this.admit(effects);
  }

  /** Call after the member has handled any disk read, with the size of the batches in it. */
  onRead(request: number, bytes: number, effects: ReplicationEffects): void {
    if (!this.reads.delete(request)) return;
    this.throttle.take(bytes);
    this.admit(effects);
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
    const room = { "digest-request": 1, "batch-request": Number(this.throttle.hasCredit) };
    for (const { kind, weight } of this.reads.values()) room[kind] -= weight;
    const bytesLimit = Math.min(runBytesMax, this.throttle.burstBytes);
    for (const [key, { from, message }] of this.waiting) {
      const { kind } = message;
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
      if (id !== null) this.reads.set(id, { key, kind, weight });
      else room[kind] += weight;
    }
  }
}
