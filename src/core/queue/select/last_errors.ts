// The errors of the jobs that have failed and are not in a page of backoffs: those that are due or running
// again, and those that wait for their dead letters. From feature level 11 on, every save has them.

import type { StoredErrors } from "../../../contracts/log/share.ts";
import { abbreviate } from "../../../text/abbreviate.ts";
import type { Event } from "../attempt.ts";

/** The different errors in one save share this many characters. */
const deadCharsMax = 32 * 1024;
const retryingCharsMax = 4096;
/** As in the pages of backoffs. */
const retryingTextCharsMax = 300;
/** Errors that would be shorter than this are left out instead. */
const textCharsMin = 16;

interface Failed {
  readonly offset: number;
  readonly failure: string;
}

export class LastErrors {
  readonly #byOffset = new Map<number, string>();

  /** An upper bound, for an estimate of its memory. */
  get chars(): number {
    return retryingTextCharsMax * this.#byOffset.size;
  }

  at(offset: number): string {
    return this.#byOffset.get(offset) ?? "";
  }

  set(offset: number, failure = ""): void {
    if (failure === "") this.#byOffset.delete(offset);
    else this.#byOffset.set(offset, abbreviate(failure, retryingTextCharsMax));
  }

  /** Call it for each event of the jobs [from, to). `isDue` says that they are available again at once. */
  onEvent(from: number, to: number, event: Event, isDue: boolean): void {
    if (!("failure" in event) && event.kind !== "abandon") return;
    const failure = isDue && "failure" in event ? event.failure : "";
    if (failure === "" && this.#byOffset.size === 0) return;
    for (let offset = from; offset < to; offset += 1) this.set(offset, failure);
  }

  load(stored: StoredErrors): void {
    for (const { text, offsets } of stored)
      for (const offset of offsets) this.#byOffset.set(offset, text);
  }

  /** Forgets the jobs that no longer need their errors. */
  keep(isNeeded: (offset: number) => boolean): void {
    for (const offset of this.#byOffset.keys())
      if (!isNeeded(offset)) this.#byOffset.delete(offset);
  }

  /** `dead` has the jobs that wait for their dead letters. One that was loaded has no failure of its own. */
  toStored(dead: readonly Failed[]): StoredErrors {
    if (dead.length + this.#byOffset.size === 0) return [];
    const deadOffsets = new Set(dead.map(({ offset }) => offset));
    const letters = dead.map(({ offset, failure }) => ({
      offset,
      failure: failure || this.at(offset),
    }));
    const retrying = Array.from(this.#byOffset, ([offset, failure]) => ({ offset, failure }));
    return [
      ...pack(letters, deadCharsMax),
      ...pack(
        retrying.filter(({ offset }) => !deadOffsets.has(offset)),
        retryingCharsMax,
      ),
    ];
  }
}

/** Stores equal errors once. Short ones stay whole, and the others share what is left of `charsMax`. */
function pack(jobs: readonly Failed[], charsMax: number): StoredErrors {
  const byText = Map.groupBy(jobs, ({ failure }) => failure);
  byText.delete("");
  let room = charsMax;
  return [...byText]
    .sort(([a], [b]) => a.length - b.length)
    .flatMap(([failure, own], i) => {
      const share = Math.max(textCharsMin, Math.floor(room / (byText.size - i)));
      const text = abbreviate(failure, share).toWellFormed();
      room -= text.length;
      return room < 0 ? [] : { text, offsets: own.map(({ offset }) => offset) };
    });
}

/** `move` returns a job's offset in another log, or -1 if that lacks the job. */
export function moveErrors(stored: StoredErrors, move: (offset: number) => number): StoredErrors {
  return stored.map(({ text, offsets }) => ({
    text,
    offsets: offsets.map(move).filter((offset) => offset >= 0),
  }));
}
