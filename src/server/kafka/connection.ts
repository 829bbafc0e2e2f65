// One Kafka connection: decodes requests, submits them to the node and writes the responses in
// request order.
//
// As in Kafka, a request starts only after the previous one has completed, so it sees that
// request's effects. The exception is Produce, which may be pipelined after other Produce requests.
//
// At most one other request starts per event loop turn, so a pipelining client cannot starve the
// rest. A client that keeps it up is throttled to one request per millisecond.
//
// Reading pauses while the next request has to wait, the connection is at its in-flight limit, the
// client is not reading responses, the disk is behind, or the request budget is exhausted.

import type { Socket } from "bun";
import { unmapAddress } from "../../base/address.ts";
import { assert } from "../../base/assert.ts";
import {
  connectionBytesInFlightMax,
  connectionRequestsMax,
  connectionTurnsMax,
  frameOverheadBytes,
  responseBytesMax,
  smallRequestBytesMax,
} from "../../base/limits.ts";
import { anonymous, type Call } from "../../base/node_contract.ts";
import { type AnyApi, apiOf } from "../../wire/apis.ts";
import { decodeRequest } from "../../wire/codec.ts";
import { decodeRequestHeader, encodeResponseFrame } from "../../wire/frame.ts";
import { isRejected } from "../../wire/rejection.ts";
import { Writer } from "../../wire/writer.ts";
import type { ClientConnection, Host } from "../host.ts";
import { receiveFrom } from "../../storage/storage.ts";
import { descriptorOf } from "./descriptor.ts";
import { type AssemblyPool, FrameCutter, type FrameSink } from "./frame_decoder.ts";
import { Output } from "./output.ts";
import type { RequestBudget } from "./request_budget.ts";

/** `data` is undefined until the connection is accepted. */
export type KafkaSocket = Socket<KafkaConnection | undefined>;

const produceKey = 0;
const fetchKey = 1;
const apiVersionsKey = 18;
const turnsWindowMs = 1000;

export class KafkaConnection implements FrameSink, ClientConnection {
  readonly id: number;
  readonly #host: Host;
  readonly #socket: KafkaSocket;
  readonly #plain: boolean;
  readonly #cutter: FrameCutter;
  readonly #budget: RequestBudget;
  readonly #output: Output;
  readonly #advertised: { readonly host: string; readonly port: number };
  readonly peer: string;
  /** Sequence numbers of the next request and the next response. */
  #asked = 0;
  #answered = 0;
  /** The last request was not a Produce, so no request may start until it completes. */
  #alone = false;
  /** A request other than Produce has started in this event loop turn. */
  #served = false;
  #yields = false;
  /** Yields in the current throttling window, and the window's start in monotonic ms. */
  #turns = 0;
  #turnsFrom = 0;
  /** Encoded responses that are waiting for an earlier one. */
  readonly #early = new Map<number, Uint8Array>();
  #bytesInFlight = 0;
  /** When the next request began to wait for the disk, or 0 if it has not waited. */
  #heldMs = 0;
  readonly #frameBytes = new Map<number, number>();
  #paused = false;
  #closed = false;
  #finishing = false;
  /** When the last byte arrived or the last response was encoded, in monotonic ms. */
  lastActive: number;
  isHandshaking = false;
  /** Since when the connection has held budgeted memory without getting a response, or -1. */
  holdingSince = -1;
  /** `sentBytes` at the last stall check, and when it last changed. */
  #taken = 0;
  #takenAt: number;

  constructor(
    host: Host,
    socket: KafkaSocket,
    pool: AssemblyPool,
    budget: RequestBudget,
    advertised: { host: string; port: number } | null,
    bytesMax: number,
    /** False with TLS, where the socket cannot be read or written directly. */
    plain: boolean,
  ) {
    this.#host = host;
    this.#socket = socket;
    this.#budget = budget;
    this.#plain = plain && descriptorOf(socket) >= 0;
    this.#cutter = new FrameCutter(this, pool, bytesMax);
    this.#output = new Output(socket, host.unsent, this.#plain);
    this.#advertised = advertised ?? {
      host: unmapAddress(socket.localAddress),
      port: socket.localPort,
    };
    this.peer = unmapAddress(socket.remoteAddress);
    this.id = host.addConnection(this);
    this.lastActive = host.now();
    this.#takenAt = this.lastActive;
  }

  readonly #read = (target: Uint8Array, start: number, end: number): number => {
    const taken = receiveFrom(descriptorOf(this.#socket), target.subarray(start, end));
    this.#host.counters.bytesIn += taken;
    return taken;
  };

  get closed(): boolean {
    return this.#closed;
  }

  get sendBudget(): number {
    return this.#output.appetite;
  }

  /** How long the client has read none of its pending output. Must be called periodically. */
  stalledMs(now: number): number {
    if (this.#output.pending === 0 || this.#output.taken !== this.#taken) {
      this.#taken = this.#output.taken;
      this.#takenAt = now;
    }
    return now - this.#takenAt;
  }

  /** Stops starting requests, for shutdown. */
  finish(): void {
    this.#finishing = true;
  }

  /** Whether a Produce is in flight or a response is unsent. */
  get owes(): boolean {
    if (this.#closed) return false;
    return this.#output.pending > 0 || (this.#asked > this.#answered && !this.#alone);
  }

  received(chunk: Uint8Array): void {
    this.#host.wake();
    this.lastActive = this.#host.now();
    this.#host.counters.bytesIn += chunk.byteLength;
    this.#served = this.#yields;
    // Convert to a plain Uint8Array, because `slice` on a Buffer does not copy.
    this.#cutter.push(new Uint8Array(chunk.buffer, chunk.byteOffset, chunk.byteLength));
    if (this.#plain && this.#cutter.partial && !this.#closed && !this.#budget.isExhausted)
      this.#cutter.pull(this.#read);
    this.updateReading();
  }

  /** Called when the socket is writable again. */
  drained(): void {
    this.#output.flush();
    this.resume();
  }

  /** Retries the request that had to wait, if there is one. */
  resume(): void {
    if (this.#closed) return;
    if (this.#cutter.stopped) this.#cutter.resume();
    this.updateReading();
  }

  /** Defers the next request until the other connections have been served. */
  #yieldTurn(): void {
    if (this.#yields) return;
    this.#yields = true;
    const now = this.#host.now();
    if (now - this.#turnsFrom >= turnsWindowMs) {
      this.#turnsFrom = now;
      this.#turns = 0;
    }
    this.#turns += 1;
    const delayMs = this.#turns > connectionTurnsMax ? 1 : 0;
    this.#host.defer(() => {
      this.#served = false;
      this.#yields = false;
      this.resume();
      this.#host.flush();
    }, delayMs);
  }

  ended(): void {
    if (this.#closed) return;
    this.#closed = true;
    this.#cutter.release();
    this.#budget.update(this, 0);
    this.#early.clear();
    this.#output.release();
    this.#host.removeConnection(this);
  }

  /** Closes the connection. `reason` is logged and used as a metric label. */
  close(reason: string): void {
    if (this.#closed) return;
    this.#host.countRejection(reason, this.peer);
    this.#output.flush();
    this.#socket.end();
    this.ended();
  }

  accepts(bytes: Uint8Array, start: number, end: number): boolean {
    if (this.#closed || this.#finishing) return false;
    const isProduce = bytes[start] === 0 && bytes[start + 1] === produceKey;
    const inFlight = this.#asked - this.#answered;
    if (inFlight > 0 && (this.#alone || !isProduce)) return false;
    if (this.#served && !isProduce) {
      this.#yieldTurn();
      return false;
    }
    if (inFlight >= connectionRequestsMax) return false;
    if (this.#bytesInFlight > 0 && this.#bytesInFlight + (end - start) > connectionBytesInFlightMax)
      return false;
    if (this.#output.pending > this.#host.outputMax) return false;
    // For the smallest batches, frame headers double the space needed in the log.
    if (isProduce && !this.#host.canAppend(2 * (end - start) + frameOverheadBytes)) {
      if (this.#heldMs === 0) this.#heldMs = performance.now();
      this.#host.waitForDisk(this);
      return false;
    }
    return true;
  }

  badLength(length: number): void {
    // A TLS handshake record, version 3.x (RFC 8446, section 5.1).
    if (length >>> 16 === 0x1603) return this.close("TLS where none is spoken");
    this.close(length > 0 ? "request larger than the limit" : "request length below 1");
  }

  frame(bytes: Uint8Array, start: number, end: number): void {
    if (this.#closed) return;
    const receivedMs = this.#heldMs === 0 ? performance.now() : this.#heldMs;
    this.#heldMs = 0;
    const header = decodeRequestHeader(bytes, start, end);
    if (isRejected(header)) return this.close("malformed request header");
    const { api } = header;
    if (api === null) return this.close("unknown API key");
    const future = api.key === apiVersionsKey && header.apiVersion > api.versions[1];
    if (!header.versionKnown && !future) return this.close("unsupported API version");
    let body = bytes;
    let from = header.bodyStart;
    let to = end;
    if (api.key !== produceKey) {
      // The receive buffer is reused, and only Produce is finished with it when the step returns.
      body = bytes.slice(from, to);
      from = 0;
      to = body.byteLength;
    }
    // ApiVersions in an unknown version gets a response without its body being decoded.
    const version = header.versionKnown ? header.apiVersion : 0;
    const request = decodeRequest(api, version, body, from, header.versionKnown ? to : from);
    if (isRejected(request)) return this.close(`malformed ${api.name} request: ${request.reason}`);
    const order = this.#asked;
    this.#asked += 1;
    this.#alone = api.key !== produceKey;
    if (this.#alone) this.#served = true;
    this.#bytesInFlight += end - start;
    this.#frameBytes.set(order, end - start);
    this.#host.counters.requests += 1;
    this.#host.request({
      connection: this.id,
      order,
      apiKey: api.key,
      version: header.apiVersion,
      correlationId: header.correlationId,
      clientId: header.clientId,
      host: this.#advertised.host,
      port: this.#advertised.port,
      principal: anonymous,
      clientAddress: this.peer,
      request,
      receivedMs,
    });
  }

  /** Encodes a response. A null response (acks=0) sends nothing but still completes the request. */
  respond(call: Call, response: unknown): void {
    if (this.#closed) return;
    const api = apiOf(call.apiKey);
    assert(api !== undefined, "an answered API has a table");
    const inTurn = call.order === this.#answered;
    const writer = inTurn ? this.#output.writer() : new Writer(1024);
    if (inTurn && api.key === fetchKey) writer.holes = [];
    if (response !== null && !encode(writer, api, call, response))
      return this.close("answer larger than the limit");
    if (inTurn) {
      this.#output.fill();
      this.#turn(call.order);
      this.#releaseEarly();
    } else {
      this.#early.set(call.order, writer.written());
    }
    this.#host.markDirty(this);
  }

  /** Writes the encoded responses to the socket. Called once at the end of each event. */
  flush(): void {
    if (this.#closed) return;
    this.#output.flush();
    this.resume();
  }

  #turn(order: number): void {
    this.#answered += 1;
    this.lastActive = this.#host.now();
    this.holdingSince = -1;
    this.#bytesInFlight -= this.#frameBytes.get(order) ?? 0;
    this.#frameBytes.delete(order);
  }

  #releaseEarly(): void {
    while (this.#early.size > 0) {
      const next = this.#early.get(this.#answered);
      if (next === undefined) return;
      this.#early.delete(this.#answered);
      if (next.byteLength > 0) this.#output.append(next);
      this.#turn(this.#answered);
    }
  }

  /** Pauses or resumes the socket. */
  updateReading(): void {
    if (this.#closed) return;
    const bytes = this.#cutter.bufferedBytes + this.#bytesInFlight;
    if (bytes <= smallRequestBytesMax) this.holdingSince = -1;
    else if (this.holdingSince < 0) this.holdingSince = this.#host.now();
    this.#budget.update(this, bytes);
    const mustPause = this.#cutter.stopped || !this.#budget.admit(this);
    if (mustPause === this.#paused) return;
    this.#paused = mustPause;
    if (this.#paused) this.#socket.pause();
    else this.#socket.resume();
  }
}

/** Returns false if the response exceeds `responseBytesMax`. */
function encode(writer: Writer, api: AnyApi, call: Call, response: unknown): boolean {
  // An unknown ApiVersions version gets a v0 response.
  const version = call.version > api.versions[1] ? 0 : call.version;
  const value = response as Readonly<Record<string, unknown>>; // proof: built by this API's handler
  return encodeResponseFrame(api, version, call.correlationId, writer, value, responseBytesMax);
}
