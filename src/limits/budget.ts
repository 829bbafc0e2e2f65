// Divides one resource, such as bytes or connections, among owners.
//
// An owner stops growing once it holds four times what is still free. So one owner can use three
// quarters of an idle pool, and the next one still finds room. That amount is its allowance.
// Source: Choudhury and Hahne, "Dynamic queue length thresholds for shared-memory packet switches".

import { assert } from "../base/assert.ts";
import { FairQueue } from "./fair_queue.ts";

const freeMultiple = 4;
/** The fraction of a pool that only privileged owners may use. */
export const privilegedFraction = 1 / 16;
/** What reservations may take of a pool that is full of other charges: each owner's, and all together. */
const guaranteedFraction = { owner: 1 / 8, total: 1 / 2 } as const;
/** What parked reservations may take. */
const parkedFraction = 1 / 2;

/** A charge whose size changes. */
export interface Holding {
  readonly amount: number;
  /** Always succeeds. 0 releases it. */
  resize(amount: number): void;
}

/** A place in the queue of a pool, and then the amount itself. */
export interface Reservation {
  readonly isGranted: boolean;
  readonly amount: number;
  /** Adds to a granted amount without waiting, for memory that could not be known in advance. */
  grow(amount: number): void;
  /**
   * For work that starts to wait for other work. The amount stays charged, but no longer keeps other
   * reservations from being granted. Returns false, and changes nothing, if too much is parked.
   */
  park(): boolean;
  /** Leaves the queue, or returns the amount. Further calls do nothing. */
  release(): void;
}

interface Account {
  held: number;
  /** The part of `held` that is in reservations. */
  reserved: number;
}

class OpenReservation implements Reservation {
  readonly owner: string;
  readonly onGranted: () => void;
  amount: number;
  isGranted = false;
  #isParked = false;
  readonly #pool: Budget;

  constructor(pool: Budget, owner: string, amount: number, onGranted: () => void) {
    this.#pool = pool;
    this.owner = owner;
    this.amount = amount;
    this.onGranted = onGranted;
  }

  grow(amount: number): void {
    if (!this.isGranted) return;
    this.amount += amount;
    this.#charge(amount);
  }

  park(): boolean {
    if (!this.isGranted || this.#isParked) return true;
    if (!this.#pool.canPark(this.amount)) return false;
    this.#isParked = true;
    this.#pool.chargeParked(this.owner, this.amount);
    this.#pool.chargeReserved(this.owner, -this.amount);
    return true;
  }

  release(): void {
    if (!this.isGranted) return this.#pool.leaveQueue(this);
    this.isGranted = false;
    this.#charge(-this.amount);
  }

  #charge(amount: number): void {
    if (this.#isParked) this.#pool.chargeParked(this.owner, amount);
    else this.#pool.chargeReserved(this.owner, amount);
  }
}

/** Accounts stay when they become empty, because most owners charge again at once. */
const emptyAccountsMax = 64;

export class Budget {
  /** The pool's own size, without loans. */
  capacity: number;
  /** Calls of `recordRejection` since the start. */
  rejections = 0;
  /** The owner of the last of them. */
  lastRejected = "";
  readonly isPrivileged: (owner: string) => boolean;
  /** Called by a release while reservations wait. It must arrange a later `grantWaiting`. */
  onRoom: () => void = () => {};
  readonly #loan: () => number;
  readonly #accounts = new Map<string, Account>();
  readonly #waiting = new FairQueue<string, OpenReservation>();
  #emptyCount = 0;
  #used = 0;
  #reserved = 0;
  #parked = 0;

  /** `loan` returns how much the pool may exceed its capacity now. It is negative for a lender. */
  constructor(
    capacity: number,
    isPrivileged: (owner: string) => boolean = () => false,
    loan: () => number = () => 0,
  ) {
    this.capacity = capacity;
    this.isPrivileged = isPrivileged;
    this.#loan = loan;
  }

  get used(): number {
    return this.#used;
  }

  /** The capacity with loans. `used` exceeds it only through charges that were not checked. */
  get limit(): number {
    return this.capacity + this.#loan();
  }

  get borrowed(): number {
    return Math.max(0, this.#used - this.capacity);
  }

  heldBy(owner: string): number {
    return this.#accounts.get(owner)?.held ?? 0;
  }

  /** The owners with what they hold, largest first. */
  holders(): { readonly owner: string; readonly held: number }[] {
    const all = Array.from(this.#accounts, ([owner, { held }]) => ({ owner, held }));
    return all.filter(({ held }) => held > 0).sort((a, b) => b.held - a.held);
  }

  /** The most that the owner may add now, or once it has released `released`. */
  roomFor(owner: string, released = 0): number {
    const free = this.limit - this.#used + released;
    if (this.isPrivileged(owner)) return Math.max(0, free);
    const common = free - this.capacity * privilegedFraction;
    const room = (freeMultiple * common - this.heldBy(owner) + released) / (freeMultiple + 1);
    return Math.max(0, Math.floor(room));
  }

  /** The most that the owner can hold without loans, while no other owner holds anything. */
  allowanceMaxOf(owner: string): number {
    if (this.isPrivileged(owner)) return this.capacity;
    const common = this.capacity * (1 - privilegedFraction);
    return Math.floor((freeMultiple * common) / (freeMultiple + 1));
  }

  /** Whether the owner has used up its allowance. One that holds nothing never has. */
  isExhausted(owner: string): boolean {
    return this.heldBy(owner) > 0 && this.roomFor(owner) === 0;
  }

  /** If this is false, the caller makes the owner wait, gives it less or rejects its request. */
  canCharge(owner: string, amount: number): boolean {
    return amount <= this.roomFor(owner);
  }

  /** Counts something that the owner was denied for lack of room, so that the node can report it. */
  recordRejection(owner: string): void {
    this.rejections += 1;
    this.lastRejected = owner;
  }

  /** Always succeeds, and a negative amount releases. */
  charge(owner: string, amount: number): void {
    if (amount === 0) return;
    let account = this.#accounts.get(owner);
    if (account === undefined) this.#accounts.set(owner, (account = { held: 0, reserved: 0 }));
    else if (account.held === 0) this.#emptyCount -= 1;
    account.held += amount;
    this.#used += amount;
    assert(account.held >= 0, "an owner releases no more than it holds");
    if (account.held === 0) this.#onEmpty();
    if (amount < 0 && this.#waiting.size > 0) this.onRoom();
  }

  /** Drops the empty accounts once they are the majority, which keeps the cost per charge constant. */
  #onEmpty(): void {
    this.#emptyCount += 1;
    if (this.#emptyCount <= Math.max(emptyAccountsMax, this.#accounts.size / 2)) return;
    for (const [owner, { held }] of this.#accounts) if (held === 0) this.#accounts.delete(owner);
    this.#emptyCount = 0;
  }

  /** Returns an empty holding. */
  hold(owner: string): Holding {
    const holding = {
      amount: 0,
      resize: (amount: number): void => {
        this.charge(owner, amount - holding.amount);
        holding.amount = amount;
      },
    };
    return holding;
  }

  /**
   * Charges a positive `amount` now if the owner has room. Otherwise the reservation waits, in order
   * for each owner and in round robin among them, and `onGranted` runs in a later `grantWaiting`.
   * That can be during a step of the core, so it should only schedule the work.
   * Work that holds a reservation must not wait for a second one, or both could wait forever.
   */
  reserve(owner: string, amount: number, onGranted: () => void): Reservation {
    const reservation = new OpenReservation(this, owner, amount, onGranted);
    const isFirst = this.#waiting.size === 0 || this.#waiting.sizeOf(owner) === 0;
    if (isFirst && this.#canReserve(owner, amount)) this.#grant(reservation);
    else this.#waiting.add(owner, reservation);
    return reservation;
  }

  #grant(reservation: OpenReservation): void {
    reservation.isGranted = true;
    this.chargeReserved(reservation.owner, reservation.amount);
  }

  /** Like `reserve`, but never waits. For parts of work that already has a reservation, which bounds them. */
  reserveAtOnce(owner: string, amount: number): Reservation {
    const reservation = new OpenReservation(this, owner, amount, () => {});
    this.#grant(reservation);
    return reservation;
  }

  /** Only for a `Reservation`. A smaller one behind it may fit. */
  leaveQueue(reservation: OpenReservation): void {
    if (this.#waiting.size === 0) return;
    this.#waiting.cancel(reservation);
    this.onRoom();
  }

  /** Reservations that wait for room. */
  get waitingCount(): number {
    return this.#waiting.size;
  }

  /** Call after `onRoom`, and on every tick, because a loan can grow without a release here. */
  grantWaiting(): void {
    if (this.#waiting.size === 0) return;
    for (const [owner, reservation] of this.#waiting.heads()) {
      if (!this.#canReserve(owner, reservation.amount)) continue;
      this.#waiting.take(reservation);
      this.#grant(reservation);
      reservation.onGranted();
    }
  }

  /**
   * Work that waits can itself hold memory, such as the first bytes of a request. An owner's first
   * reservations therefore compete only with the other reservations. One of them may exceed the limit,
   * or another owner's small ones would never leave room for a large one.
   */
  #canReserve(owner: string, amount: number): boolean {
    if (this.canCharge(owner, amount)) return true;
    const reserved = this.#accounts.get(owner)?.reserved ?? 0;
    if (reserved === 0) return this.#reserved === 0 || this.#reserved < this.limit;
    return (
      reserved + amount <= guaranteedFraction.owner * this.capacity &&
      this.#reserved + amount <= guaranteedFraction.total * this.capacity
    );
  }

  /** Only for a `Reservation`, like `chargeParked`. */
  canPark(amount: number): boolean {
    return this.#parked + amount <= parkedFraction * this.limit;
  }

  chargeParked(owner: string, amount: number): void {
    this.#parked += amount;
    this.charge(owner, amount);
  }

  /** Like `charge`, for memory that the owner's further reservations must wait for. */
  chargeReserved(owner: string, amount: number): void {
    if (amount > 0) this.charge(owner, amount);
    this.#reserved += amount;
    const account = this.#accounts.get(owner);
    if (account !== undefined) account.reserved += amount;
    // This calls `onRoom`, which may grant at once.
    if (amount < 0) this.charge(owner, amount);
  }
}
