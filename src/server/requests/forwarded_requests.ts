// Kafka requests from one node to another, on behalf of a caller. They use the `request` channel of
// the peer transport, which has its own TCP connections and send buffers, so they never queue ahead
// of replication. Requests are multiplexed by ID and may complete in any order.
//
// A response returns on the connection that carried its request. When that connection closes, the
// caller fails its pending requests and the receiver cancels them. Only a ShareFetch that the leader has
// declined for the size of its records is sent again here.

import { PeerRequest, PeerRequestKind as Kind } from "../../../proto/records/peer_request.ts";
import type { MessageOf } from "../../../proto/schema.ts";
import { Budget } from "../../limits/budget.ts";
import { type Budgets, ownerOf } from "../../limits/memory_plan.ts";
import { assert } from "../../base/assert.ts";
import { type NodeId, none } from "../../base/ids.ts";
import { isIdleFor, LinkProgress, type PeerWait } from "../../base/link_progress.ts";
import { peerPingsMissedMax, peerRequestsMax, retryIntervalMs } from "../../limits/limits.ts";
import type { AnyApi } from "../../wire/apis.ts";
import { decodeMessage, encodeMessage } from "../../wire/codec.ts";
import { type AnyMessage, hasVersion } from "../../wire/layout.ts";
import { isRejected } from "../../wire/rejection.ts";
import { tryEncode, Writer } from "../../wire/writer.ts";
import type { TimeSlices } from "../admission/time_slices.ts";
import { payloadBytesMax, type PeerSink, type PeerTransport } from "../peers/peers.ts";
import { hasHeadroom } from "../process/reservations.ts";
import { type AcquiredRecords, ForwardedRecords } from "./acquired_records.ts";
import {
  admitResult,
  type ApiRequest,
  type FailureReason,
  failureReasons,
  isPeerApi,
  peerApiOf,
  peerApis,
  type RequestBody,
  type RequestHandler,
  type RequestName,
  type RequestResult,
  type ResponseBody,
} from "./request.ts";
import { SendQueue } from "./send_queue.ts";

/** Encoding a response of this size takes a large part of a time slice. */
const slicedBytesMin = 512 * 1024;

/** How often a ShareFetch checks for room for its records before it fails as `busy`. */
const roomChecksMax = 50;

/** APIs besides Fetch that change nothing, so that their response can be dropped. */
const readApis = /Describe|List|OffsetFetch/;

/** How often the server calls `checkLiveness`. */
const pingIntervalMs = 1000;

type Envelope = MessageOf<typeof PeerRequest>;

interface PendingRequest {
  readonly api: AnyApi;
  readonly version: number;
  /** See `recordBytes` in the envelope. */
  readonly complete: (result: RequestResult, recordBytes?: number) => void;
  /** Null once the request is sent. Until then, it removes the request from `unsentRequests`. */
  cancelSend: (() => void) | null;
}

class PeerState {
  /** Our requests to the peer, by ID. */
  readonly pending = new Map<number, PendingRequest>();
  /** Their count by owner. */
  readonly counts = new Budget(peerRequestsMax);
  /** The peer's requests that this node is executing, by ID. */
  readonly serving = new Map<number, AbortController>();
  readonly unsentRequests = new SendQueue();
  readonly unsentResponses = new SendQueue();
  /** Pings sent since the last response of any kind. */
  missedPings = 0;
  /** Follows the first of them. */
  wait: PeerWait | null = null;
  /** Set by `confirmResponses`, and cleared by a pong or a disconnect. */
  isConfirming = false;
}

export class ForwardedRequests implements PeerSink {
  /** Executes incoming requests. While it is null, they fail as `unreachable`. */
  handler: RequestHandler | null = null;
  readonly #transport: PeerTransport;
  readonly #responses: Budget;
  readonly #slices: TimeSlices;
  readonly #peers = new Map<NodeId, PeerState>();
  /** Needs no probes of its own, because any response shows that the peer is alive. */
  readonly #links = new LinkProgress(() => this.#transport, null);
  #nextId = 1;

  /** Adds the `request` channel to `listener`. Unsent responses are charged. */
  constructor(
    listener: PeerTransport,
    { responses }: Pick<Budgets, "responses">,
    slices: TimeSlices,
  ) {
    this.#slices = slices;
    this.#responses = responses;
    this.#transport = listener.addChannel("request", this);
  }

  /** Sends a Kafka request to a peer. An owner's Produce requests for a partition start in call order. */
  send<N extends RequestName>(node: NodeId, request: ApiRequest<N>): Promise<RequestResult<N>> {
    const { acquired } = request;
    return acquired === undefined
      ? this.#send(node, request)
      : this.#acquire(node, request, acquired);
  }

  /** Repeats a ShareFetch once this node has room for the records that the leader has found. */
  async #acquire<N extends RequestName>(
    node: NodeId,
    request: ApiRequest<N>,
    acquired: AcquiredRecords,
  ): Promise<RequestResult<N>> {
    let neededBytes = 0;
    for (let i = 0; i < roomChecksMax; i += 1) {
      if (request.signal?.aborted) return { kind: "canceled" };
      if (request.caller.identity?.isValid() === false) return { kind: "revoked" };
      if (!acquired.reserve(neededBytes)) {
        await Bun.sleep(retryIntervalMs);
        continue;
      }
      neededBytes = 0;
      const result = await this.#send(node, request, (bytes) => (neededBytes = bytes));
      if (neededBytes <= 0) return result;
    }
    return { kind: "busy" };
  }

  #send<N extends RequestName>(
    node: NodeId,
    request: ApiRequest<N>,
    onDeclined?: (recordBytes: number) => void,
  ): Promise<RequestResult<N>> {
    assert(isPeerApi(request.api), "the API has a wire format");
    const api: AnyApi = peerApis[request.api];
    const { signal, version = api.versions[1], expectedEnd = none, atMostOnce = false } = request;
    return new Promise((resolve) => {
      if (signal?.aborted) return resolve({ kind: "canceled" });
      if (this.#transport.identityOf(node) === null) return resolve({ kind: "unreachable" });
      const { pending, counts, unsentRequests } = this.#stateOf(node);
      const owner = ownerOf(request.caller);
      const id = this.#nextId;
      this.#nextId += 1;
      const header = { apiKey: api.key, apiVersion: version, expectedEnd, atMostOnce };
      const encodeFrame = () =>
        frameOf(Kind.request, id, {
          ...header,
          ...request.caller,
          body: encode(api.request, version, request.body),
          traceparent: request.caller.traceparent ?? "",
          recordBytes: request.acquired?.reservedBytes ?? 0,
        });
      const frame = tryEncode(encodeFrame);
      if (frame === null || frame.byteLength > payloadBytesMax)
        return resolve({ kind: "too-large" });
      if (!counts.canCharge(owner, 1)) return resolve({ kind: "busy" });
      const complete = (result: RequestResult, recordBytes = 0): void => {
        if (recordBytes > 0) onDeclined?.(recordBytes);
        if (pending.delete(id)) counts.charge(owner, -1);
        signal?.removeEventListener("abort", cancel);
        resolve(admitResult(request, result) as RequestResult<N>); // proof: decoded with the table of N
      };
      const cancel = (): void => this.#cancel(node, id, "canceled");
      counts.charge(owner, 1);
      const entry: PendingRequest = { api, version, complete, cancelSend: null };
      pending.set(id, entry);
      signal?.addEventListener("abort", cancel);
      const bytes = frame.byteLength;
      const canSkip = unsentRequests.canSkip(owner, bytes, request.api === "Produce");
      if (canSkip && this.#transmit(node, frame)) return;
      // Only the request is charged, so its frame is not kept while it waits.
      entry.cancelSend = unsentRequests.add(owner, bytes, () => {
        if (request.caller.identity?.isValid() === false) complete({ kind: "revoked" });
        else if (!this.#transport.hasRoom(node, bytes) || !this.#transmit(node, encodeFrame()))
          return false;
        entry.cancelSend = null;
        return true;
      });
    });
  }

  /** Returns false if the send buffer is full. */
  #transmit(node: NodeId, frame: Uint8Array): boolean {
    const isQueued = this.#transport.send(node, [frame]);
    this.#transport.flush();
    return isQueued;
  }

  /**
   * Call once a second. A long poll may be silent for minutes, so requests have no timeout. Instead,
   * a peer with pending requests is pinged, and disconnected if it stops responding. A ping that waits
   * behind a large request, or a pong behind a large response, is not missed (ADR 360).
   */
  checkLiveness(): void {
    this.#links.advance(pingIntervalMs);
    for (const [node, state] of this.#peers) {
      state.missedPings = state.pending.size === 0 ? 0 : state.missedPings + 1;
      if (state.missedPings === 0) continue;
      if (state.missedPings > 1 && isIdleFor(state.wait, peerPingsMissedMax * pingIntervalMs)) {
        this.#transport.reconnect(node);
        continue;
      }
      this.#transport.send(node, [frameOf(Kind.ping, 0)]);
      if (state.missedPings === 1) state.wait = this.#links.start(node);
    }
    this.#transport.flush();
  }

  /**
   * Sends a ping after the responses to each peer. Its pong shows that the peer has read them. A
   * stopping node must wait for that, or the following can happen:
   *
   * 1. Node 2 responds to a request from node 1 and closes its connections.
   * 2. The controller fences node 2, while the data thread of node 1 is busy.
   * 3. That thread applies the metadata before it reads the socket, and reports the request as lost.
   */
  confirmResponses(): void {
    for (const [node, state] of this.#peers)
      state.isConfirming =
        this.#transport.identityOf(node) !== null &&
        this.#transport.reply(node, frameOf(Kind.ping, 0));
  }

  get isConfirming(): boolean {
    return this.#peers.values().some(({ isConfirming }) => isConfirming);
  }

  /** Fails every pending request to the node as `lost`, or as `unreachable` if it was not sent. */
  onDisconnect(node: NodeId): void {
    const state = this.#stateOf(node);
    state.missedPings = 0;
    state.isConfirming = false;
    for (const id of state.pending.keys()) this.#cancel(node, id, "lost");
  }

  onInboundClosed(node: NodeId): void {
    const { serving } = this.#stateOf(node);
    for (const controller of serving.values()) controller.abort();
    serving.clear();
  }

  onFrame(from: NodeId, frame: Uint8Array): void {
    // Decoded messages hold views into the frame and outlive this call.
    const envelope = decodeMessage(PeerRequest, 0, new Uint8Array(frame));
    if (isRejected(envelope)) return this.#transport.reconnect(from);
    const state = this.#stateOf(from);
    switch (envelope.kind) {
      case Kind.request:
        return void this.#serve(from, envelope);
      case Kind.cancel:
        return state.serving.get(envelope.id)?.abort();
      case Kind.ping:
        return void this.#transport.reply(from, frameOf(Kind.pong, 0));
      default: {
        state.missedPings = 0;
        if (envelope.kind === Kind.pong) state.isConfirming = false;
        const request = state.pending.get(envelope.id);
        return request?.complete(resultOf(request, envelope), envelope.recordBytes);
      }
    }
  }

  async #serve(from: NodeId, envelope: Envelope): Promise<void> {
    const { id, apiVersion: version, principal, clientAddress } = envelope;
    const api = peerApiOf(envelope.apiKey);
    if (api === undefined || !isPeerApi(api.name) || !hasVersion(api.request, version))
      return this.#fail(from, id, "unreachable");
    const body = decodeMessage(api.request, version, envelope.body);
    const { handler } = this;
    if (isRejected(body) || handler === null) return this.#fail(from, id, "unreachable");
    const { serving, unsentResponses } = this.#stateOf(from);
    const controller = new AbortController();
    serving.set(id, controller);
    const caller = { principal, clientAddress, traceparent: envelope.traceparent };
    const owner = ownerOf(caller);
    const memory = this.#responses.hold(owner);
    let recordBytes = 0;
    const acquired =
      api.name === "ShareFetch"
        ? new ForwardedRecords(this.#responses, owner, envelope.recordBytes, controller.signal)
        : null;
    const isDataPath = api.name === "Produce" || api.name === "Fetch";
    const request = { api: api.name, body: body as RequestBody<RequestName>, caller }; // proof: decoded with the table of that API
    // One read from the socket can carry thousands of small requests with large responses.
    if (!isDataPath) await this.#nextSlice(owner);
    const result = await handler.submit<RequestName>({
      ...request,
      version,
      signal: acquired?.signal ?? controller.signal,
      expectedEnd: envelope.expectedEnd,
      atMostOnce: envelope.atMostOnce,
      ...(acquired && { acquired }),
      admitRecords: (bytes) => {
        // The records and their frame.
        if (!hasHeadroom(this.#responses, owner, 2 * bytes)) return false;
        memory.resize(2 * bytes);
        recordBytes = bytes;
        return true;
      },
    });
    if (recordBytes >= slicedBytesMin) await this.#nextSlice(owner);
    let frame = acquired?.declinedBytes
      ? failureFrameOf(id, "busy", acquired.declinedBytes)
      : responseFrameOf(api, version, id, result, recordBytes);
    // Another user's responses may have filled the buffer. A restarted peer reuses IDs, so a result
    // for a closed connection must not be sent.
    const reply = (): boolean => this.#transport.reply(from, frame);
    const canSkip = unsentResponses.canSkip(owner, frame.byteLength);
    if (!controller.signal.aborted && !(canSkip && reply())) {
      if (readApis.test(api.name) && !hasHeadroom(this.#responses, owner, frame.byteLength))
        frame = failureFrameOf(id, "busy");
      memory.resize(Math.max(memory.amount, frame.buffer.byteLength));
      const { promise, resolve } = Promise.withResolvers<void>();
      const cancelSend = unsentResponses.add(owner, frame.byteLength, () => {
        const isSent = reply();
        if (isSent) resolve();
        return isSent;
      });
      controller.signal.addEventListener("abort", () => {
        cancelSend();
        resolve();
      });
      await promise;
    }
    if (serving.get(id) === controller) serving.delete(id);
    memory.resize(0);
    if (acquired) acquired.resize(0);
  }

  /** The sender's pools and `peerRequestsMax` bound the requests that wait. */
  #nextSlice(owner: string): Promise<void> | null {
    if (this.#slices.tryStart(owner, true)) return null;
    return new Promise((resolve) => void this.#slices.wait(owner, resolve));
  }

  #fail(to: NodeId, id: number, reason: FailureReason): void {
    if (!this.#transport.reply(to, failureFrameOf(id, reason))) this.#transport.reconnect(to);
  }

  #cancel(node: NodeId, id: number, reason: FailureReason): void {
    const request = this.#stateOf(node).pending.get(id);
    if (request?.cancelSend) {
      request.cancelSend();
      return request.complete({ kind: reason === "lost" ? "unreachable" : reason });
    }
    request?.complete({ kind: reason });
    this.#transmit(node, frameOf(Kind.cancel, id));
  }

  #stateOf(node: NodeId): PeerState {
    const state = this.#peers.get(node) ?? new PeerState();
    this.#peers.set(node, state);
    return state;
  }
}

const emptyEnvelope: Omit<Envelope, "kind" | "id"> = {
  apiKey: 0,
  apiVersion: 0,
  principal: "",
  clientAddress: "",
  expectedEnd: none,
  atMostOnce: false,
  body: new Uint8Array(0),
  traceparent: "",
  recordBytes: 0,
};

function frameOf(kind: number, id: number, fields: Partial<Envelope> = {}): Uint8Array {
  return encode(PeerRequest, 0, { ...emptyEnvelope, kind, id, ...fields }, fields.body?.length);
}

function failureFrameOf(id: number, reason: FailureReason, recordBytes = 0): Uint8Array {
  const body = Uint8Array.of(failureReasons.indexOf(reason));
  return frameOf(Kind.failure, id, { body, recordBytes });
}

function responseFrameOf(
  api: AnyApi,
  version: number,
  id: number,
  result: RequestResult,
  recordBytes: number,
): Uint8Array {
  if (result.kind !== "response") return failureFrameOf(id, result.kind);
  const frame = tryEncode(() =>
    frameOf(Kind.response, id, {
      body: encode(api.response, version, result.body, recordBytes),
    }),
  );
  return frame === null || frame.byteLength > payloadBytesMax
    ? failureFrameOf(id, "too-large")
    : frame;
}

/** `payloadBytes` sizes the buffer, so that a large payload is not copied again when it grows. */
function encode(
  message: AnyMessage,
  version: number,
  value: unknown,
  payloadBytes = 0,
): Uint8Array {
  const writer = new Writer(256 + payloadBytes + (payloadBytes >> 4));
  encodeMessage(message, version, writer, value as MessageOf<AnyMessage>); // proof: typed by the caller
  return writer.written();
}

function resultOf({ api, version }: PendingRequest, { kind, body }: Envelope): RequestResult {
  if (kind !== Kind.response) return { kind: failureReasons[body[0] ?? -1] ?? "lost" };
  const response = decodeMessage(api.response, version, body);
  if (isRejected(response)) return { kind: "lost" };
  return { kind: "response", body: response as ResponseBody<RequestName> }; // proof: decoded with that table
}
