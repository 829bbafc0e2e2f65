// Lets concurrent lookups of a queue's IDs share requests (ADR 406).

import { jobsPerRequestMax } from "../../contracts/log/jobs.ts";
import type { QueueId } from "../queues.ts";
import { idBytesOf, type JobHost, lookUpJobs, type StoredJob } from "./jobs.ts";

interface Lookup {
  readonly id: string;
  readonly resolve: (job: StoredJob | null) => void;
  readonly reject: (error: unknown) => void;
}

export class JobLookups {
  readonly #host: JobHost;
  readonly #queue: QueueId;
  /** While a request is in flight: the lookups for the next one. That one could miss what came before them. */
  #pending: Lookup[] | null = null;

  constructor(host: JobHost, queue: QueueId) {
    this.#host = host;
    this.#queue = queue;
  }

  lookUp(id: string): Promise<StoredJob | null> {
    return new Promise((resolve, reject) => {
      idBytesOf(this.#host, id);
      const lookup = { id, resolve, reject };
      if (this.#pending !== null) this.#pending.push(lookup);
      else void this.#run((this.#pending = [lookup]));
    });
  }

  async #run(pending: Lookup[]): Promise<void> {
    while (pending.length > 0) {
      // The callers of the last response send their next lookups in the same turn.
      await new Promise(setImmediate);
      const lookups = pending.splice(0, jobsPerRequestMax);
      const ids = lookups.map(({ id }) => id);
      try {
        for (const [i, found] of (await lookUpJobs(this.#host, this.#queue, ids, true)).entries())
          if ("error" in found) lookups[i]?.reject(found.error);
          else lookups[i]?.resolve(found.job);
      } catch (error) {
        for (const { reject } of lookups) reject(error);
      }
    }
    this.#pending = null;
  }
}
