// Who lives: every control thread tells the voters of the metadata that it is there, and each voter
// keeps book, so that a new leader knows how long everybody has been silent. The leader proposes what
// follows from it.
//
//   active  -> fenced   its process has ended: connection refused any more; at once
//                       it was silent for `silentMsMax`
//                       its data thread hangs behind a control thread that is well
//   fenced  -> active   it has been heard for a while without a break, by the process that registered
//   fenced  -> lost     it was silent for `goneMs`: others take what it had
//
// Who comes and goes is back each time, since its copies may be all that is left; but what it led it
// leads again only after a time that doubles, or everything would move with it each time.
//
// A thread that was late itself has not listened: that time counts for nobody.

import { isAway, type NodeState } from "../../base/commands.ts";
import type { NodeId } from "../../base/ids.ts";
import {
  dataHungMs,
  flapWindowMs,
  leadHoldMsMax,
  leadHoldMsMin,
  rejoinHoldMs,
} from "../../base/limits.ts";

interface Seen {
  heardAt: number;
  /** Since when it has been heard without a break. */
  steadyAt: number;
  /** Its process has ended. */
  isDead: boolean;
  /** How long its data thread has not moved, when it was heard last. */
  dataAgeMs: number;
  /** Fencings in a row, each soon after the return before. */
  flaps: number;
  returnedAt: number;
  isFenced: boolean;
}

export class Watch {
  readonly #silentMsMax: number;
  readonly #goneMs: number;
  readonly #seen = new Map<NodeId, Seen>();

  constructor(silentMsMax: number, goneMs: number) {
    this.#silentMsMax = silentMsMax;
    this.#goneMs = goneMs;
  }

  #of(node: NodeId, now: number): Seen {
    let seen = this.#seen.get(node);
    if (seen === undefined) {
      seen = {
        heardAt: now,
        steadyAt: now,
        isDead: false,
        dataAgeMs: 0,
        flaps: 0,
        returnedAt: Number.NEGATIVE_INFINITY,
        isFenced: false,
      };
      this.#seen.set(node, seen);
    }
    return seen;
  }

  heard(node: NodeId, dataAgeMs: number, now: number): void {
    const seen = this.#of(node, now);
    if (!this.lives(node, now) || dataAgeMs > dataHungMs) seen.steadyAt = now;
    seen.heardAt = now;
    seen.isDead = false;
    seen.dataAgeMs = dataAgeMs;
  }

  /** A process that may not have registered yet: it lives, and what the one before it had stays away. */
  begins(node: NodeId, now: number): void {
    this.heard(node, 0, now);
    this.#of(node, now).steadyAt = now;
  }

  /** Nobody listens at its address. */
  refused(node: NodeId, now: number): void {
    this.#of(node, now).isDead = true;
  }

  /** This thread did not run for so long, and heard nobody. */
  late(ms: number): void {
    for (const seen of this.#seen.values()) seen.heardAt += ms;
  }

  /** Its record says so now: every voter counts how often a node comes and goes. */
  changed(node: NodeId, state: NodeState, now: number): void {
    const seen = this.#of(node, now);
    const isFenced = isAway(state);
    if (isFenced === seen.isFenced) return;
    seen.isFenced = isFenced;
    if (isFenced) seen.flaps = now - seen.returnedAt < flapWindowMs ? seen.flaps + 1 : 0;
    else seen.returnedAt = now;
  }

  forget(node: NodeId): void {
    this.#seen.delete(node);
  }

  lives(node: NodeId, now: number): boolean {
    const seen = this.#of(node, now);
    return !seen.isDead && now - seen.heardAt < this.#silentMsMax && seen.dataAgeMs <= dataHungMs;
  }

  why(node: NodeId): string {
    const seen = this.#seen.get(node);
    if (seen?.isDead === true) return "its process has ended";
    return (seen?.dataAgeMs ?? 0) > dataHungMs ? "its data thread hangs" : "it is silent";
  }

  silentMs(node: NodeId, now: number): number {
    return now - this.#of(node, now).heardAt;
  }

  /** What the leader has to propose for a node in this state; null: nothing. */
  verdict(node: NodeId, state: NodeState, now: number): "fence" | "unfence" | "give-up" | null {
    const lives = this.lives(node, now);
    if (!isAway(state)) return lives ? null : "fence";
    const { heardAt, steadyAt } = this.#of(node, now);
    if (state === "fenced" && now - heardAt >= this.#goneMs) return "give-up";
    return lives && now - steadyAt >= rejoinHoldMs ? "unfence" : null;
  }

  /** It has been there for long enough to lead again what it led. */
  isSteady(node: NodeId, now: number): boolean {
    const { steadyAt, flaps } = this.#of(node, now);
    const holdMs = Math.min(leadHoldMsMin * 2 ** flaps, leadHoldMsMax);
    return this.lives(node, now) && now - steadyAt >= holdMs;
  }
}
