// Requests to other nodes: their IDs, resends and timeouts, and the suppression of duplicates on the
// node that serves them. Messages can be lost, delayed and repeated.
//
// A response can arrive after its requester has restarted:
//
// 1. Node 1 sends lookup 7 to node 2, whose disk is slow, and restarts.
// 2. Node 1 sends another lookup. If that were number 7 too, node 2 would take it for a resend.
// 3. Node 1 would accept the result of the first lookup for the second.
//
// So IDs count up from the boot ID, which is 52 random bits. The boot count would not do, because it
// starts over on a replaced disk.
//
// Resends and timeouts leave out the time in which a request or its response is in transit (ADR 360).
//
// Epoch recovery and repair do not use this class. Their messages need no ID, because they name an
// epoch, or a range of offsets and its placement, so a late response is still true.

import type { NodeId, Slot } from "../../../base/ids.ts";
import { isIdleFor, type PeerWait } from "../../../base/link_progress.ts";
import { peerRequestMsMax, retryIntervalMs } from "../../../limits/limits.ts";
import { run, type Steps, waitFor } from "../../../base/steps.ts";
import { type Environment, isOnline } from "../environment.ts";
import type { AnyMessage } from "./peer_messages.ts";

/** A request, or a response that echoes its ID. */
interface Numbered {
  readonly kind: string;
  readonly request: number;
}

/** A request may go to any number of nodes, and takes responses until it ends. */
interface Plan<Response extends Numbered> {
  /** The partition by which `cancel` finds the request. */
  readonly slot?: Slot;
  readonly responses: readonly Response["kind"][];
  /** The time between calls of `send`, once every watched message is idle. With 0, every tick calls it. */
  readonly resendMs: number;
  readonly timeoutMs?: number;
  /** When this value changes, such as the recipient's leader epoch, the next tick calls `send`. */
  route?(): number;
  send(): void;
  onResponse(from: NodeId, response: Response): void;
  /** The request has timed out or was canceled, and has ended. */
  onFailure?(): void;
}

/** Times are monotonic ms. Its owner may move `resendAt` and `deadline`. */
export interface PeerRequest {
  readonly id: number;
  readonly startedAt: number;
  resendAt: number;
  deadline: number;
  /** Calls the plan's `send`, and restarts the resend timer. */
  send(): void;
  /** Call in the plan's `send`, right after each message that awaits a response. */
  watch(to: NodeId): void;
  /** The time that the links have added to the request so far, and so to `deadline`, or that one node's has. */
  delayMs(to?: NodeId): number;
  /** No callback of the plan runs afterward. */
  end(): void;
}

interface Pending extends PeerRequest {
  readonly plan: Plan<Numbered>;
  route: number | undefined;
  /** For the messages to each node since its last response. */
  readonly waits: Map<NodeId, PeerWait>;
  /** The longest delay of an exchange that got its response. `deadline` includes it. */
  pastDelayMs: number;
}

interface Channel {
  send(to: NodeId, message: AnyMessage): void;
  watch(to: NodeId, previous?: PeerWait): PeerWait | null;
}

const silenceMs = 2 * retryIntervalMs;
/** A busy node may have dropped the request, and its queues forget one that is not repeated. */
const queuedMsMax = 15 * retryIntervalMs;

export class PeerRequests {
  readonly #env: Environment;
  readonly #channel: Channel;
  readonly #pending = new Map<number, Pending>();
  /** Those that have a slot. Deleting a topic cancels for each of its partitions. */
  readonly #bySlot = new Map<Slot, Set<Pending>>();
  readonly #serving = new Set<string>();
  /** Those whose response is in transit, and could cross a resend. */
  readonly #responding = new Map<string, PeerWait>();
  /** By kind of response. */
  readonly #respondedAt = new Map<string, Map<NodeId, number>>();
  #count = 0;

  constructor(env: Environment, channel: Channel) {
    this.#env = env;
    this.#channel = channel;
  }

  /** The caller sends the request for the first time, and must end it. */
  open<Response extends Numbered>(plan: Plan<Response>): PeerRequest {
    const { settings, now } = this.#env;
    const { slot } = plan;
    this.#count += 1;
    const request: Pending = {
      id: settings.bootId + this.#count,
      plan,
      startedAt: now,
      resendAt: Infinity,
      deadline: now + (plan.timeoutMs ?? Infinity),
      route: undefined,
      waits: new Map(),
      pastDelayMs: 0,
      send: () => {
        request.resendAt = this.#env.now + plan.resendMs;
        request.route = plan.route?.();
        plan.send();
      },
      watch: (to) => {
        const wait = this.#channel.watch(to, request.waits.get(to));
        if (wait !== null) request.waits.set(to, wait);
      },
      delayMs: (to) => {
        if (to !== undefined) return request.waits.get(to)?.delayMs() ?? 0;
        let delayMs = 0;
        for (const wait of request.waits.values()) delayMs = Math.max(delayMs, wait.delayMs());
        return delayMs;
      },
      end: () => {
        this.#pending.delete(request.id);
        if (slot === undefined) return;
        const ofSlot = this.#bySlot.get(slot);
        if (ofSlot?.delete(request) === true && ofSlot.size === 0) this.#bySlot.delete(slot);
      },
    };
    this.#pending.set(request.id, request);
    if (slot !== undefined)
      this.#bySlot.set(slot, (this.#bySlot.get(slot) ?? new Set<Pending>()).add(request));
    return request;
  }

  /**
   * Sends one message to one node, with exponential backoff, and returns the response. Returns null
   * after `peerRequestMsMax`, or sooner if the node is offline.
   */
  call<Response extends AnyMessage & Numbered>(
    to: NodeId,
    responseKind: Response["kind"],
    messageOf: (request: number) => AnyMessage,
  ): Steps<Response | null> {
    return waitFor((done) => {
      const request = this.open<Response>({
        responses: [responseKind],
        resendMs: 2 * retryIntervalMs,
        timeoutMs: peerRequestMsMax,
        send: () => {
          const { now } = this.#env;
          if (now > request.startedAt && !isOnline(this.#env, to)) return this.#fail(request.id);
          request.resendAt = Math.max(request.resendAt, now + (now - request.startedAt));
          this.#channel.send(to, messageOf(request.id));
          request.watch(to);
        },
        onResponse: (_, response) => {
          request.end();
          done(response);
        },
        onFailure: () => done(null),
      });
      request.send();
    });
  }

  /** Responds with the result of `work`, which is not started for a resend of the same request. */
  serve(from: NodeId, { kind, request }: Numbered, work: Steps<AnyMessage>): void {
    const key = `${from}/${kind}/${request}`;
    if (this.#serving.has(key) || this.#responding.has(key)) return;
    this.#serving.add(key);
    run(work, (response) => {
      this.#serving.delete(key);
      this.#channel.send(from, response);
      const wait = this.#channel.watch(from);
      if (wait !== null) this.#responding.set(key, wait);
    });
  }

  /** Ignores a message that no request waits for. */
  receive(from: NodeId, message: Numbered): void {
    const request = this.#pending.get(message.request);
    if (request?.plan.responses.includes(message.kind) !== true) return;
    // A peer that keeps responding "not yet" must not earn a round trip each time.
    const delayMs = Math.max(request.pastDelayMs, request.waits.get(from)?.delayMs() ?? 0);
    request.deadline += delayMs - request.pastDelayMs;
    request.pastDelayMs = delayMs;
    request.waits.delete(from);
    const times = this.#respondedAt.get(message.kind) ?? new Map<NodeId, number>();
    this.#respondedAt.set(message.kind, times.set(from, this.#env.now));
    request.plan.onResponse(from, message);
  }

  /**
   * Whether a request that was last sent at `sentAt` should be sent again. While the node responds to
   * others of its kind, the request is only waiting in that node's queue, and a resend would add work.
   */
  isOverdue(to: NodeId, responseKind: AnyMessage["kind"], sentAt: number): boolean {
    const { now } = this.#env;
    const respondedAt = this.#respondedAt.get(responseKind)?.get(to) ?? -Infinity;
    return now >= Math.min(Math.max(sentAt, respondedAt) + silenceMs, sentAt + queuedMsMax);
  }

  /** Fails the partition's requests that wait for this kind of response. */
  cancel(slot: Slot, responseKind: string): void {
    for (const { id, plan } of this.#bySlot.get(slot) ?? [])
      if (plan.responses.includes(responseKind)) this.#fail(id);
  }

  countOf(responseKind: string): number {
    return [...this.#pending.values()].filter(({ plan }) => plan.responses.includes(responseKind))
      .length;
  }

  tick(): void {
    const { now } = this.#env;
    for (const [key, wait] of this.#responding)
      if (isIdleFor(wait, retryIntervalMs)) this.#responding.delete(key);
    for (const request of this.#pending.values()) {
      if (now >= request.deadline + request.delayMs()) this.#fail(request.id);
      else if (request.route !== request.plan.route?.()) {
        request.waits.clear();
        request.send();
      } else if (now >= request.resendAt && isIdle(request)) request.send();
    }
  }

  #fail(id: number): void {
    const request = this.#pending.get(id);
    request?.end();
    request?.plan.onFailure?.();
  }
}

function isIdle({ plan, waits }: Pending): boolean {
  return waits.values().every((wait) => isIdleFor(wait, plan.resendMs));
}
