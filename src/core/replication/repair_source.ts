// Admits other nodes' repair requests to the disk, which they share with consumers.
//
// Invariant: at most one digest and one run of batches are being read for repair, however many nodes
// request them and however often they retry. A slow disk therefore causes no extra work.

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

export class RepairSource {
  /** Outgoing repair traffic. */
  readonly throttle: Throttle;
  private readonly member: MemberReads;
  /** In order of first arrival. */
  private readonly waiting = new Map<string, Waiting>();
  /** The member's disk read for each kind of request. */
  private readonly reads = new Map<
    Request["kind"],
    { readonly id: number; readonly key: string }
  >();

  constructor(member: MemberReads, bytesPerMs: number) {
    this.member = member;
    this.throttle = new Throttle(bytesPerMs);
  }

  receive(from: NodeId, message: Request, effects: ReplicationEffects): void {
    const start = message.kind === "digest-request" ? message.from : message.base;
    const key = `${from}/${message.kind}/${message.slot}/${start}`;
    if (this.reads.get(message.kind)?.key === key) return;
    this.waiting.set(key, { from, message, leftMs: waitMsMax });
    this.admit(effects);
  }

  /** Call after the member has handled any disk read, with the size of the batches in it. */
  onRead(request: number, bytes: number, effects: ReplicationEffects): void {
    for (const [kind, { id }] of this.reads) {
      if (id !== request) continue;
      this.reads.delete(kind);
      this.throttle.take(bytes);
      return this.admit(effects);
    }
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
    for (const [key, { from, message }] of this.waiting) {
      if (this.reads.has(message.kind)) continue;
      if (message.kind === "batch-request" && !this.throttle.hasCredit) continue;
      this.waiting.delete(key);
      const bytesMax = Math.min(runBytesMax, this.throttle.burstBytes);
      const id =
        message.kind === "digest-request"
          ? this.member.serveDigest(from, message, effects)
          : this.member.serveRun(from, message, bytesMax, effects);
      if (id !== null) this.reads.set(message.kind, { id, key });
    }
  }
}
