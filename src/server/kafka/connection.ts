// One Kafka connection: frames in, calls to the node, answers out in request order.
//
// As in Kafka, a request starts when the one before it was answered, so that it sees what that has
// done. Only a Produce may follow Produces that still wait for the disk: they are as many as the
// limits allow, and each stands for itself.
//
// Of other requests one starts per turn of the loop: a peer that asks without a pause would keep all
// others waiting until its last request is answered. Where it goes on like that it gets a turn per
// millisecond, or it would still take all the time that others leave.
//
// Reads pause while the next request has to wait, while the connection has its limit of requests or
// bytes in flight, while its output is not taken, and while the disk takes no more; nothing is
// dropped and nothing grows without a bound.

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
import { isRefused } from "../../wire/refusal.ts";
import { Writer } from "../../wire/writer.ts";
import type { Host } from "../host.ts";
import { receiveFrom } from "../../storage/storage.ts";
import { descriptorOf } from "./descriptor.ts";
import { type AssemblyPool, FrameCutter, type FrameSink } from "./frame_decoder.ts";
import { Output } from "./output.ts";
import type { RequestBudget } from "./request_budget.ts";

/** Carries its connection once that is made. */
export type KafkaSocket = Socket<KafkaConnection | undefined>;

const produceKey = 0;
const fetchKey = 1;
const apiVersionsKey = 18;
const turnsWindowMs = 1000;

export class KafkaConnection implements FrameSink {
  readonly id: number;
  readonly #host: Host;
  readonly #socket: KafkaSocket;
  readonly #plain: boolean;
  readonly #cutter: FrameCutter;
  readonly #budget: RequestBudget;
  readonly #output: Output;
  readonly #advertised: { readonly host: string; readonly port: number };
  readonly peer: string;
  /** Order of the next request, and of the next answer to leave. */
  #asked = 0;
  #answered = 0;
  /** The last request was no Produce: nothing starts before it is answered. */
  #alone = false;
  /** A request other than Produce has started in this turn of the loop; and the next waits. */
  #served = false;
  #yields = false;
  /** Turns that it had to wait for since then, in monotonic ms. */
  #turns = 0;
  #turnsFrom = 0;
  /** Answers that wait for an earlier one, encoded. */
  readonly #early = new Map<number, Uint8Array>();
  #bytesInFlight = 0;
  /** Since when the next request, which is there, has waited for the disk; 0: it has not. */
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
  /** What the peer had taken when it was looked at last, and since when that has not changed. */
  #taken = 0;
  #takenAt: number;

  constructor(
    host: Host,
    socket: KafkaSocket,
    pool: AssemblyPool,
    budget: RequestBudget,
    advertised: { host: string; port: number } | null,
    bytesMax: number,
    /** What goes over the socket is what is sent and received: no TLS. */
    plain: boolean,
  ) {
    this.#host = host;
    this.#socket = socket;
    this.#budget = budget;
    this.#plain = plain && descriptorOf(socket) >= 0;
    this.#cutter = new FrameCutter(this, pool, bytesMax);
    this.#output = new Output(socket, host.owed, this.#plain);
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

  get appetite(): number {
    return this.#output.appetite;
  }

  /** How long the peer has taken nothing of what waits for it; looked at now and then. */
  stalledMs(now: number): number {
    if (this.#output.pending === 0 || this.#output.taken !== this.#taken) {
      this.#taken = this.#output.taken;
      this.#takenAt = now;
    }
    return now - this.#takenAt;
  }

  /** The node stops: no further request starts. */
  finish(): void {
    this.#finishing = true;
  }

  /** Records are on their way to the disk, or the answer for them on its way to the peer. */
  get owes(): boolean {
    if (this.#closed) return false;
    return this.#output.pending > 0 || (this.#asked > this.#answered && !this.#alone);
  }

  received(chunk: Uint8Array): void {
    this.#host.work();
    this.lastActive = this.#host.now();
    this.#host.counters.bytesIn += chunk.byteLength;
    this.#served = this.#yields;
    // Plain from here on: `slice` of a Buffer would not copy.
    this.#cutter.push(new Uint8Array(chunk.buffer, chunk.byteOffset, chunk.byteLength));
    if (this.#plain && this.#cutter.partial && !this.#closed && !this.#budget.isExhausted)
      this.#cutter.pull(this.#read);
    this.updateReading();
  }

  /** The socket takes bytes again. */
  drained(): void {
    this.#output.flush();
    this.resume();
  }

  /** Goes on where the cutter stopped, if what stopped it is over. */
  resume(): void {
    if (this.#closed) return;
    if (this.#cutter.stopped) this.#cutter.resume();
    this.updateReading();
  }

  /** Lets everybody else have a turn first. */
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
    this.#host.soon(() => {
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

  /** Closes for a reason that is counted and logged. */
  close(reason: string): void {
    if (this.#closed) return;
    this.#host.refused(reason, this.peer);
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
    // The smallest batches cost as much again in frame headers as they are long.
    if (isProduce && !this.#host.takes(2 * (end - start) + frameOverheadBytes)) {
      if (this.#heldMs === 0) this.#heldMs = performance.now();
      this.#host.waitForDisk(this);
      return false;
    }
    return true;
  }

  badLength(length: number): void {
    // Whoever speaks TLS begins like this (RFC 8446, 5.1): a handshake, version 3.x.
    if (length >>> 16 === 0x1603) return this.close("TLS where none is spoken");
    this.close(length > 0 ? "request larger than the limit" : "request length below 1");
  }

  frame(bytes: Uint8Array, start: number, end: number): void {
    if (this.#closed) return;
    const receivedMs = this.#heldMs === 0 ? performance.now() : this.#heldMs;
    this.#heldMs = 0;
    const header = decodeRequestHeader(bytes, start, end);
    if (isRefused(header)) return this.close("malformed request header");
    const { api } = header;
    if (api === null) return this.close("unknown API key");
    const future = api.key === apiVersionsKey && header.apiVersion > api.versions[1];
    if (!header.versionKnown && !future) return this.close("unsupported API version");
    let body = bytes;
    let from = header.bodyStart;
    let to = end;
    if (api.key !== produceKey) {
      // Only a produce is done with its bytes when the step returns.
      body = bytes.slice(from, to);
      from = 0;
      to = body.byteLength;
    }
    // ApiVersions in a version of the future: its body cannot be read and need not be.
    const version = header.versionKnown ? header.apiVersion : 0;
    const request = decodeRequest(api, version, body, from, header.versionKnown ? to : from);
    if (isRefused(request)) return this.close(`malformed ${api.name} request: ${request.refusal}`);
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

  /** `null` answers nothing (acks=0) but gives the request's turn away. */
  answer(call: Call, response: unknown): void {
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
    this.#host.dirty(this);
  }

  /** Hands what was encoded to the socket. Called once per event, after all answers of it. */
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

/** False: the answer is longer than any may be. */
function encode(writer: Writer, api: AnyApi, call: Call, response: unknown): boolean {
  // An answer to an ApiVersions of the future is in v0 form.
  const version = call.version > api.versions[1] ? 0 : call.version;
  const value = response as Readonly<Record<string, unknown>>; // proof: the API's file made it for this table
  return encodeResponseFrame(api, version, call.correlationId, writer, value, responseBytesMax);
}
