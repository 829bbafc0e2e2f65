// Streams records as server-sent events (WHATWG HTML, 9.2). An event's id holds the next offset of every
// partition, so a client that reconnects with Last-Event-ID sees no gaps and no duplicates.
//
// `EventSource` reconnects after a stream ends, but never after a status other than 200. So a request for
// events gets a problem's status only if the problem is permanent, and a `retry` line otherwise.

import { eventPingMs } from "../../../limits/limits.ts";
import { type Problem, shuttingDown } from "../../gateway/problems.ts";
import type { Session } from "../../gateway/session.ts";
import { watchForTopic } from "../../gateway/topic_watch.ts";
import { Subscription } from "../../records/subscription.ts";
import { toProblem } from "../errors.ts";
import { jobLinkPath } from "../link_path.ts";
import { MediaType } from "../media_types.ts";
import { respondStream, type Source } from "../responses.ts";

/** What a stream follows until its topic has been created. */
interface MissingTopic {
  readonly topic: string;
  /** Where a client must resume meanwhile, so that it misses none of the first records. */
  readonly from: string;
  subscribe(): Promise<Subscription>;
}

const encoder = new TextEncoder();
export const pingEvent = encoder.encode("event: ping\ndata: {}\n\n");
/** The order of a key's records is unknown. */
const unorderedEvent = encoder.encode("event: unordered\ndata: {}\n\n");
/** The stream of a key lacks records that the topic has lost. */
const partialEvent = "event: partial\ndata: {}\n\n";
export const eventHeaders = {
  "content-type": MediaType.events,
  "cache-control": "no-store",
  // Without this, nginx holds events back until its buffer is full.
  "x-accel-buffering": "no",
};
/** A client reconnects at a random time in this range, so that thousands do not return at once. */
const retryMs = { min: 1000, max: 3000 } as const;

function isTemporary({ status }: Problem): boolean {
  return status === 429 || status >= 500;
}

/** The comment tells a person with curl why the stream has ended. */
function retryLines(reason: string, delayMs = 0): string {
  const ms = delayMs + retryMs.min + Math.floor((retryMs.max - retryMs.min) * Math.random());
  return `retry: ${ms}\n: ${reason.replace(/[\r\n]/g, " ")}\n\n`;
}

/** The last lines of a stream. An `error` event means that reconnecting is unlikely to help. */
export function endOf(problem: Problem): string {
  const delayMs = Number(problem.extra["throttleTimeMs"] ?? 0);
  const retry = isTemporary(problem) ? retryLines(problem.message, delayMs) : "";
  const isError = !isTemporary(problem) || problem.status === 500;
  return isError ? `${retry}event: error\ndata: ${JSON.stringify(problem.body())}\n\n` : retry;
}

/** Returns null unless the request is for events, and has failed for a reason that can pass. */
export function retryResponse(request: Request, path: string, problem: Problem): Response | null {
  const hasEvents = path.endsWith("/records") || path === jobLinkPath;
  if (!isTemporary(problem) || request.method !== "GET" || !hasEvents) return null;
  const wantsEvents = request.headers.get("accept")?.startsWith(MediaType.events) === true;
  if (!wantsEvents) return null;
  // By the specification, a block without an id would make the client forget its position.
  const id = request.headers.get("last-event-id");
  return new Response((id ? `id: ${id}\n` : "") + endOf(problem), { headers: eventHeaders });
}

/** The stream asks its client to reconnect once the client's own reads have passed `scanBytesMax`. */
export function streamEvents(
  session: Session,
  { signal }: Request,
  start: Subscription | MissingTopic,
  scanBytesMax: number,
  history: { readonly isPartial: boolean; isUnordered(): boolean },
): Response {
  const source = new EventStream(session, start, scanBytesMax);
  source.opening = history.isPartial ? partialEvent : "";
  source.isUnordered = () => history.isUnordered();
  // Bun does not cancel a body that it has not started to send.
  if (signal.aborted) source.close();
  else signal.addEventListener("abort", () => source.close());
  return respondStream(session, source, { headers: eventHeaders });
}

class EventStream implements Source {
  /** No idle timeout: pings detect a disconnected client. */
  readonly lastActive = null;
  /** Follows the first position. */
  opening = "";
  /** Whether the last page has records of unknown order. Null once that has been sent. */
  isUnordered: (() => boolean) | null = null;
  readonly #session: Session;
  readonly #scanBytesMax: number;
  readonly #closeStream: () => void;
  #target: Subscription | MissingTopic;
  /** The position that the client knows. Null before the first event. */
  #next: string | null = null;
  /** `ending`: the next read returns the last lines. */
  #state: "open" | "ending" | "closed" = "open";
  #endWait: (() => void) | null = null;

  constructor(session: Session, target: Subscription | MissingTopic, scanBytesMax: number) {
    this.#session = session;
    this.#target = target;
    this.#scanBytesMax = scanBytesMax;
    this.#closeStream = session.openStream(this);
  }

  end(): void {
    if (this.#state === "open") this.#state = "ending";
    if (this.#target instanceof Subscription) this.#target.stop();
    this.#endWait?.();
  }

  checkLogin(): void {
    const target = this.#target;
    if (target instanceof Subscription) return target.recheck();
    const session = this.#session;
    if (!session.identity.isValid() || !session.isAllowed("Read", "Topic", target.topic))
      this.end();
  }

  close(): void {
    this.#state = "closed";
    this.end();
    this.#closeStream();
  }

  async cancel(): Promise<void> {
    this.close();
  }

  async read(): Promise<{ readonly value?: Uint8Array }> {
    if (this.#state === "closed") return {};
    const target = this.#target;
    try {
      if (!(target instanceof Subscription)) return { value: await this.#waitFor(target) };
      // Lets a client resume even if it disconnects before the first record.
      if (this.#next === null) return { value: this.#positionEvent(target.next, this.opening) };
      if (target.scannedBytes > this.#scanBytesMax) return this.#finish(target.next);
      const { body, count, next } = await target.nextPage(eventPingMs);
      if (count === 0)
        return { value: next === this.#next ? pingEvent : this.#positionEvent(next) };
      if (this.isUnordered?.() !== true) return { value: body };
      this.isUnordered = null;
      return { value: Buffer.concat([unorderedEvent, body]) };
    } catch (error) {
      this.close();
      return { value: encoder.encode(endOf(toProblem(error, this.#session.gateway.log))) };
    }
  }

  #positionEvent(next: string, suffix = ""): Uint8Array {
    this.#next = next;
    return encoder.encode(`event: position\nid: ${next}\ndata: {}\n\n${suffix}`);
  }

  #finish(next: string) {
    this.close();
    const reason = "this request has read as much as a link allows. Reconnect to continue.";
    return { value: this.#positionEvent(next, retryLines(reason)) };
  }

  async #waitFor(missing: MissingTopic): Promise<Uint8Array> {
    if (this.#next === null) return this.#positionEvent(missing.from);
    const session = this.#session;
    if (this.#state === "open") {
      const { promise, resolve } = Promise.withResolvers<void>();
      const cancel = watchForTopic(session.gateway, missing.topic, resolve);
      const timer = setTimeout(resolve, eventPingMs);
      this.#endWait = resolve;
      await promise;
      clearTimeout(timer);
      cancel();
      await session.nextSlice();
    }
    session.checkAccess();
    if (this.#state !== "open") throw shuttingDown();
    if (session.findTopic(missing.topic) === undefined) return pingEvent;
    const subscription = await missing.subscribe();
    this.#target = subscription;
    if (this.#state !== "open") subscription.stop();
    return this.#positionEvent(subscription.next);
  }
}
