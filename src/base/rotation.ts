// Spreads a periodic check of many elements over several rounds.

import { elementAt } from "./arrays.ts";

/** With more elements than this, a round takes several, so that none waits for long. */
export const rotationRoundsMax = 50;

/** The number of rounds in which each of `count` elements is due once. */
export function rotationRounds(count: number): number {
  return Math.min(count, rotationRoundsMax);
}

/** Returns the elements that are due in `round`, a counter that the caller increments. */
export function dueInRound<T>(elements: readonly T[], round: number): T[] {
  if (elements.length === 0) return [];
  const due: T[] = [];
  const rounds = rotationRounds(elements.length);
  for (let i = round % rounds; i < elements.length; i += rounds) due.push(elementAt(elements, i));
  return due;
}
