// Divides the `state` pool between a node's delay partitions and everything else (ADR 272).
//
// A node cannot refuse to lead a partition, so admission leaves room for as much again as it has. If it
// takes over more, the excess is not charged. Only delayed sends then fail, and not the producers and
// groups that would deliver or cancel the records.

import type { Holding } from "../../limits/budget.ts";
import { nodeOwner } from "../../limits/memory_plan.ts";
import type { DelayHost } from "./delay_host.ts";

/** Delays may fill the pool up to this part. */
const poolFractionMax = 7 / 8;
/** They also leave the sender this part of the pool, so that its workers can still join. */
const reservedPoolFraction = 1 / 64;
/** Half of this part is divided equally among the windows, and half by their recent deliveries. */
const windowPoolFraction = 1 / 16;
const windowBytesMin = 16 * 1024;
/** Of the `background` pool. */
const runPoolFraction = 1 / 4;
/** A window gets up to this multiple of what it has delivered, which halves in every `halfLifeMs`. */
const demandFactor = 8;
const halfLifeMs = 60_000;

/** What one partition uses. */
export interface Account {
  bytes: number;
  demandBytes: number;
}

export class DelayMemory {
  /** Of all partitions. */
  usedBytes = 0;
  readonly #host: DelayHost;
  readonly #limits: () => { readonly windowBytes: number; readonly runBytes: number };
  readonly #accounts = new Set<Account>();
  readonly #holding: Holding;
  readonly #run: Holding;
  #demandBytes = 0;
  /** The partition that is collecting records to sort. There is memory for one. */
  #sorter: object | null = null;
  /** Monotonic ms. */
  #agedAt = 0;

  constructor(host: DelayHost, limits: () => { windowBytes: number; runBytes: number }) {
    this.#host = host;
    this.#limits = limits;
    this.#holding = host.budgets.state.hold(nodeOwner);
    this.#run = host.budgets.background.hold(nodeOwner);
  }

  open(): Account {
    const account = { bytes: 0, demandBytes: 0 };
    this.#accounts.add(account);
    return account;
  }

  close(account: Account): void {
    this.#accounts.delete(account);
    this.resize(account, 0);
  }

  resize(account: Account, bytes: number): void {
    this.usedBytes += bytes - account.bytes;
    account.bytes = bytes;
    this.#charge();
  }

  #charge(): void {
    const bytesMax = Math.floor(this.#host.budgets.state.capacity * poolFractionMax);
    const room = Math.max(Math.floor(bytesMax / 2), bytesMax - this.#otherBytes);
    this.#holding.resize(Math.min(this.usedBytes, room));
  }

  get #otherBytes(): number {
    return this.#host.budgets.state.used - this.#holding.amount;
  }

  /** Whether `owner` may add a waiting record. */
  hasRoomFor(owner: string): boolean {
    const { state } = this.#host.budgets;
    const [, secondNode] = this.#host.image.nodes();
    const neededBytes = this.#otherBytes + (secondNode === undefined ? 1 : 2) * this.usedBytes;
    return (
      neededBytes < state.capacity * poolFractionMax &&
      state.canCharge(owner, state.capacity * reservedPoolFraction)
    );
  }

  get #halfOfWindows(): number {
    return (this.#host.budgets.state.capacity * windowPoolFraction) / 2;
  }

  /** The budget of a partition's window, and again of its outbox. */
  windowBytesOf({ demandBytes }: Account): number {
    const half = this.#halfOfWindows;
    const extra = demandBytes * Math.min(1, half / Math.max(1, this.#demandBytes));
    const bytes = Math.max(windowBytesMin, half / this.#accounts.size + extra);
    return Math.min(this.#limits().windowBytes, bytes);
  }

  /** `bytes` have been delivered. It is Infinity if due records are waiting for a refill. */
  addDemand(account: Account, bytes: number): void {
    const added = Math.min(demandFactor * bytes, this.#halfOfWindows - account.demandBytes);
    account.demandBytes += added;
    this.#demandBytes += added;
  }

  tick(): void {
    const { now } = this.#host;
    if (this.#demandBytes < windowBytesMin) this.#agedAt = now;
    if (now < this.#agedAt + 1000) return;
    const factor = 0.5 ** ((now - this.#agedAt) / halfLifeMs);
    this.#agedAt = now;
    this.#demandBytes = 0;
    for (const account of this.#accounts) this.#demandBytes += account.demandBytes *= factor;
  }

  get runBytes(): number {
    const { capacity } = this.#host.budgets.background;
    return Math.min(this.#limits().runBytes, Math.floor(capacity * runPoolFraction));
  }

  /** Returns whether the caller may collect `runBytes` of records, until it calls `returnRun`. */
  lendRun(sorter: object): boolean {
    if (this.#sorter !== null) return this.#sorter === sorter;
    this.#sorter = sorter;
    this.#run.resize(this.runBytes);
    return true;
  }

  returnRun(sorter: object): void {
    if (this.#sorter !== sorter) return;
    this.#sorter = null;
    this.#run.resize(0);
  }
}
