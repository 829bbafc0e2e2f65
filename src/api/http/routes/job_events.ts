// Streams the state, progress and result of one job as server-sent events. Each event has the whole state,
// so a client that reconnects needs no position.

import { lookUpJob, type QueueId } from "../../../admin/admin.ts";
import { eventPingMs } from "../../../limits/limits.ts";
import { isFinished } from "../../../text/job_summary.ts";
import { jobHostOf } from "../../gateway/jobs.ts";
import { shuttingDown } from "../../gateway/problems.ts";
import type { Session } from "../../gateway/session.ts";
import { toProblem } from "../errors.ts";
import { renderProgress } from "../job_schemas.ts";
import { respondStream, type Source } from "../responses.ts";
import { endOf, eventHeaders, pingEvent } from "./events.ts";

/** A worker sends progress at this interval. A job that is not running is looked up less often. */
const pollMsRunning = 250;
const pollMs = 500;
const encoder = new TextEncoder();

export function streamJob(session: Session, { signal }: Request, queue: QueueId, id: string) {
  const source = new JobStream(session, queue, id);
  if (signal.aborted) source.close();
  else signal.addEventListener("abort", () => source.close());
  return respondStream(session, source, { headers: eventHeaders });
}

class JobStream implements Source {
  /** No idle timeout: pings detect a disconnected client. */
  readonly lastActive = null;
  readonly #session: Session;
  readonly #queue: QueueId;
  readonly #id: string;
  readonly #closeStream: () => void;
  #state: "open" | "ending" | "closed" = "open";
  /** Null before the first event. */
  #last: string | null = null;

  constructor(session: Session, queue: QueueId, id: string) {
    this.#session = session;
    this.#queue = queue;
    this.#id = id;
    this.#closeStream = session.openStream(this);
  }

  end(): void {
    if (this.#state === "open") this.#state = "ending";
  }

  close(): void {
    this.#state = "closed";
    this.#closeStream();
  }

  async cancel(): Promise<void> {
    this.close();
  }

  async read(): Promise<{ readonly value?: Uint8Array }> {
    if (this.#state === "closed") return {};
    try {
      return { value: await this.#nextEvent() };
    } catch (error) {
      this.close();
      return { value: encoder.encode(endOf(toProblem(error, this.#session.gateway.log))) };
    }
  }

  /** An ID that has no job gets only pings, because its link may have been made before its job. */
  async #nextEvent(): Promise<Uint8Array> {
    const session = this.#session;
    for (const pingAt = performance.now() + eventPingMs; performance.now() < pingAt;) {
      if (this.#last !== null)
        await Bun.sleep(this.#last.startsWith('"state":"running"') ? pollMsRunning : pollMs);
      if (this.#state !== "open") throw shuttingDown();
      const job = await lookUpJob(jobHostOf(session), this.#queue, { id: this.#id }, false);
      session.checkAccess();
      const fields = job === null ? "" : renderProgress(job);
      if (fields === this.#last) continue;
      this.#last = fields;
      if (job === null) break;
      if (isFinished(job.state)) this.close();
      return encoder.encode(`data: {${fields}}\n\n`);
    }
    return pingEvent;
  }
}
