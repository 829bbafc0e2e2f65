// `Budget.reserve` for async code and for generators.

import type { Steps } from "../../base/steps.ts";
import { Budget, type Reservation } from "../../limits/budget.ts";

/** A budget outside the host's pools. A release resumes the next waiters before it returns. */
export function createSemaphore(capacity: number): Budget {
  const budget = new Budget(capacity);
  let releaseCount = 0;
  budget.onRoom = () => {
    // A waiter can end while it is resumed, and recursing through a long queue would overflow the stack.
    releaseCount += 1;
    if (releaseCount > 1) return;
    for (; releaseCount > 0; releaseCount -= 1) budget.grantWaiting();
  };
  return budget;
}

/** If `signal` fires first, the reservation leaves the queue, and the result is not granted. */
export function reserve(
  budget: Budget,
  owner: string,
  amount: number,
  signal?: AbortSignal,
): Promise<Reservation> {
  return new Promise((resolve) => {
    const end = (): void => {
      signal?.removeEventListener("abort", cancel);
      resolve(reservation);
    };
    const cancel = (): void => {
      reservation.release();
      end();
    };
    const reservation = budget.reserve(owner, amount, end);
    if (signal?.aborted) cancel();
    else if (reservation.isGranted) end();
    else signal?.addEventListener("abort", cancel);
  });
}

export function* reserveInSteps(budget: Budget, owner: string, amount: number): Steps<Reservation> {
  let onGranted = (): void => {};
  const reservation = budget.reserve(owner, amount, () => onGranted());
  if (!reservation.isGranted) yield (resume) => (onGranted = resume);
  return reservation;
}

/**
 * For memory that cannot wait, because it is in use already or its holder keeps another node waiting.
 * It may exceed the owner's allowance, but not the pool. `ownBytes` is what the same request holds: an
 * owner's only request always fits.
 */
export function hasHeadroom(budget: Budget, owner: string, bytes: number, ownBytes = 0): boolean {
  return budget.used + bytes <= budget.limit || budget.heldBy(owner) <= ownBytes;
}
