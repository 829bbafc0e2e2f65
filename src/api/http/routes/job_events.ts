// Streams the state, progress and result of one job as server-sent events. Each event has the whole state,
// so a client that reconnects needs no position.

import { lookUpJob, type QueueId, type StoredJob } from "../../../admin/admin.ts";
import { eventPingMs } from "../../../limits/limits.ts";
import { isFinished } from "../../../text/job_summary.ts";
import { waitForJob } from "../../gateway/job_waits.ts";
import { jobHostOf } from "../../gateway/jobs.ts";
import { shuttingDown } from "../../gateway/problems.ts";
import type { Session } from "../../gateway/session.ts";
import { toProblem } from "../errors.ts";
import { renderProgress } from "../job_schemas.ts";
import { respondStream, type Source } from "../responses.ts";
import { endOf, eventHeaders, pingEvent } from "./events.ts";

/** A worker sends progress at this interval. The other changes before a job's end are noticed less often. */
const runningIntervalMs = 250;
const intervalMs = 500;
const encoder = new TextEncoder();

function fieldsOf(job: StoredJob | null): string {
  return job === null ? "" : renderProgress(job);
}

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
  #wait: AbortController | null = null;

  constructor(session: Session, queue: QueueId, id: string) {
    this.#session = session;
    this.#queue = queue;
    this.#id = id;
    this.#closeStream = session.openStream(this);
  }

  end(): void {
    if (this.#state === "open") this.#state = "ending";
    this.#wait?.abort();
  }

  close(): void {
    this.#state = "closed";
    this.#wait?.abort();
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
    const last = this.#last;
    this.#checkOpen();
    const job = await (last === null
      ? lookUpJob(jobHostOf(session), this.#queue, { id: this.#id }, false)
      : this.#nextChange(last));
    this.#checkOpen();
    session.checkAccess();
    if (job === undefined) return pingEvent;
    this.#last = fieldsOf(job);
    if (job === null || this.#last === last) return pingEvent;
    if (isFinished(job.state)) this.close();
    return encoder.encode(`data: {${this.#last}}\n\n`);
  }

  #checkOpen(): void {
    if (this.#state !== "open") throw shuttingDown();
  }

  /** It also ends when a ping is due. */
  async #nextChange(last: string): Promise<StoredJob | null | undefined> {
    const session = this.#session;
    const wait = (this.#wait = new AbortController());
    const timer = setTimeout(() => wait.abort(), eventPingMs);
    const watch = {
      intervalMs: last.startsWith('"state":"running"') ? runningIntervalMs : intervalMs,
      hasChanged: (job: StoredJob | null) => fieldsOf(job) !== last || !hasAccess(session),
    };
    try {
      return await waitForJob(session, this.#queue, this.#id, wait.signal, { watch });
    } finally {
      clearTimeout(timer);
    }
  }
}

/** The request that looks the job up may be another session's. */
function hasAccess(session: Session): boolean {
  try {
    session.checkAccess();
    return true;
  } catch {
    return false;
  }
}
