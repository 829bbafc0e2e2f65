// Runs the checks of credentials one at a time, so that logins occupy at most one core, and limits the
// rate of guesses.
//
// The attempts of one user from one address form a line, and the lines are served in round robin. A line
// pauses while its user or its address has failed too often. Right and wrong credentials wait alike,
// because a quick response would reveal the right one among any number of parallel guesses.

import { FairQueue } from "../../../limits/fair_queue.ts";
import {
  loginFailureBurstMs,
  loginFailureKeysMax,
  loginFailuresPerSecond,
  userNameCharsMax,
} from "../../../limits/limits.ts";
import { RateLimiter } from "../quotas/rate_limiter.ts";
import type { Login } from "./identity.ts";

export interface Guess {
  readonly clientAddress: string;
  /** The claimed user. A token names none and is its own subject, so that it delays no other token. */
  readonly subject: string;
  /** A keyed hash of the credentials. Null for SCRAM, whose proof differs each time. */
  readonly key: string | null;
}

export interface QueuedCheck {
  readonly login: Promise<Login>;
  /** Leaves the queue, unless the check has begun. `login` then never settles. */
  readonly cancel: () => void;
}

interface Job extends PromiseWithResolvers<Login> {
  readonly guess: Guess;
  readonly check: () => Login | Promise<Login>;
}

const pollMs = 50;
/** Clients that repeat one outdated password within this time make only one guess. */
const repetitionMs = 10_000;

export class LoginQueue {
  /** A job stays in its line until its check has ended. */
  readonly #lines = new FairQueue<string, Job>();
  /** By address, and by line. */
  readonly #failures = new RateLimiter(loginFailureBurstMs, now, loginFailureKeysMax);
  /** By key. */
  readonly #repetitions = new RateLimiter(0, now, loginFailureKeysMax);
  /** No line is paused from then on. Every HTTP request asks, and most nodes have no failures. */
  #pausedUntil = -Infinity;
  #running: Job | null = null;
  #timer: Timer | undefined;

  /** Whether the line is empty and not paused. Only then may a cached result skip the queue. */
  isClear(guess: Guess): boolean {
    return this.#lines.sizeOf(lineOf(guess)) === 0 && !this.#isPaused(guess);
  }

  add(guess: Guess, check: Job["check"]): QueuedCheck {
    const job = { guess, check, ...Promise.withResolvers<Login>() };
    this.#lines.add(lineOf(guess), job);
    this.#runNext();
    return { login: job.promise, cancel: () => job !== this.#running && this.#lines.cancel(job) };
  }

  /** The queue calls this for each rejection. Call it if a client learns of one in another way. */
  countFailure(guess: Guess): void {
    const { clientAddress, key } = guess;
    if (this.#isPaused(guess) || (key !== null && this.#repetitions.delayMs(key) > 0)) return;
    if (key !== null) this.#repetitions.charge(key, 1, 1000 / repetitionMs);
    this.#failures.charge(clientAddress, 1, loginFailuresPerSecond.address);
    this.#failures.charge(lineOf(guess), 1, loginFailuresPerSecond.user);
    this.#pausedUntil = now() + 1000 / loginFailuresPerSecond.user;
  }

  #isPaused(guess: Guess): boolean {
    if (now() >= this.#pausedUntil) return false;
    const failures = this.#failures;
    return failures.delayMs(guess.clientAddress) > 0 || failures.delayMs(lineOf(guess)) > 0;
  }

  #runNext(): void {
    if (this.#running !== null) return;
    clearTimeout(this.#timer);
    // An address can have thousands of lines.
    const pausedAddresses = new Set<string>();
    for (const [, job] of this.#lines.heads()) {
      const { clientAddress } = job.guess;
      if (pausedAddresses.has(clientAddress)) continue;
      if (!this.#isPaused(job.guess)) return void this.#run(job);
      if (this.#failures.delayMs(clientAddress) > 0) pausedAddresses.add(clientAddress);
    }
    if (this.#lines.size > 0) this.#timer = setTimeout(() => this.#runNext(), pollMs);
  }

  async #run(job: Job): Promise<void> {
    this.#running = job;
    try {
      const login = await job.check();
      if (login.kind === "rejected") this.countFailure(job.guess);
      job.resolve(login);
    } catch (error) {
      job.reject(error);
    }
    this.#lines.take(job);
    this.#running = null;
    this.#runNext();
  }
}

function now(): number {
  return performance.now();
}

function lineOf({ clientAddress, subject }: Guess): string {
  return `${clientAddress} ${subject.slice(0, userNameCharsMax)}`;
}
