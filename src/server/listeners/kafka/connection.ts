// One Kafka connection: decodes requests, submits them to the node and writes the responses in
// request order (requests_in_flight.ts).
//
// As in Kafka, a request starts only after the previous one has completed, so it sees that
// request's effects. The exception is Produce, which may be pipelined after other Produce requests.
// A ShareFetch may also join one other, which is how a worker ends its long poll.
//
// A Produce that is too large to hold runs as several, which share one response (split_produce.ts).
//
// Reading pauses while the next request has to wait, the connection is at its in-flight limit, the
// client is not reading responses, other connections come first (request_gate.ts), or memory is short
// (connection_memory.ts).

import type { Socket } from "bun";
import { type Address, unmapAddress } from "../../../base/address.ts";
import type { Reservation } from "../../../limits/budget.ts";
import {
  largestBatchOf,
  largestRequestOf,
  type ListenerPools,
  ownerOf,
  responseBytesMaxOf,
} from "../../../limits/memory_plan.ts";
import { bytesPerConnection, type TableConnection } from "../../admission/connection_table.ts";
import { assert } from "../../../base/assert.ts";
import {
  connectionBytesInFlightMax,
  connectionOutputBytesMax,
  connectionRequestsMax,
  responseBytesMax,
  receiveTimeoutMs,
  requestElementBytes,
  unauthenticatedRequestBytesMax,
} from "../../../limits/limits.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { anonymous } from "../../../base/principals.ts";
import { noSummaries } from "../../../contracts/log/batch_summary.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { type AnyApi, apiOf, apis, isFetch } from "../../../wire/apis.ts";
import { decodeRequest } from "../../../wire/codec.ts";
import { abbreviate } from "../../../text/abbreviate.ts";
import {
  decodeRequestHeader,
  encodeResponseFrame,
  type RequestHeader,
} from "../../../wire/frame.ts";
import { isRejected, type RejectionReason } from "../../../wire/rejection.ts";
import { Writer } from "../../../wire/writer.ts";
import type { ClientConnection, Host, ReceivedCall } from "../../host/host.ts";
import { receiveFrom } from "../../../storage/storage.ts";
import { ConnectionThrottle } from "../../access/quotas/connection_throttle.ts";
import { closeSocket } from "../../runtime/close_socket.ts";
import { descriptorOf } from "../../runtime/descriptor.ts";
import {
  type AssemblyPool,
  FrameDecoder,
  type FrameSink,
  type NextPiece,
  pieceExtraBytes,
} from "../../sockets/frame_decoder.ts";
import type { CloseDetails } from "../../observability/closed_connections.ts";
import { RequestGate } from "./request_gate.ts";
import { RequestsInFlight } from "./requests_in_flight.ts";
import { SplitProduce } from "./split_produce.ts";
import type { ProduceResponse } from "../../../../proto/kafka/00_produce.ts";
import type { Pause } from "./pause_log.ts";
import { Output } from "./output.ts";
import { ConnectionMemory, unchargedBytesMax } from "./connection_memory.ts";
import { elementsMaxOf } from "../../admission/request_elements.ts";
import { type Identity, isResponseWithheld } from "../../access/auth/identity.ts";
import type { SaslSession } from "../../access/auth/sasl_session.ts";
import type { SaslHandshakeRequest } from "../../../../proto/kafka/17_sasl_handshake.ts";
import type {
  SaslAuthenticateRequest,
  SaslAuthenticateResponse,
} from "../../../../proto/kafka/36_sasl_authenticate.ts";

/** `data` is undefined until the connection is accepted. */
export type KafkaSocket = Socket<KafkaConnection | undefined>;

const produceKey = 0;
const apiVersionsKey = 18;
const saslAuthenticateKey = 36;
const shareFetchKey = 78;
/** More output than this is written and charged at once, instead of at the end of the event. */
const deferredOutputBytesMax = 64 * 1024;
const scratchBytes = 1024;
let scratch: Writer | null = null;

export interface ConnectionOptions {
  /** See `Call.listener`. */
  readonly listener: string | undefined;
  /** Null advertises the address that the client connected to. */
  readonly advertised: Address | null;
  /** Largest request. */
  readonly bytesMax: number;
  /** Decides the largest request that is held whole. Above that, only Produce is accepted. */
  readonly memory: ListenerPools;
  /** Called for a request that is too large, unless the client has yet to log in. */
  readonly onTooLarge: (principal: string, bytes: number) => void;
  /** Must call `updateReading` of the owner's connections now, and `resume` of this one soon. */
  readonly onOwnerFull: (connection: KafkaConnection) => void;
  /** False with TLS, where the socket cannot be read or written directly. */
  readonly isPlaintext: boolean;
  /** Null if the listener does not use SASL. */
  readonly sasl: SaslSession | null;
}

export class KafkaConnection implements FrameSink, ClientConnection, TableConnection {
  readonly id: number;
  readonly throttle: ConnectionThrottle;
  readonly #host: Host;
  readonly #socket: KafkaSocket;
  readonly #isPlaintext: boolean;
  readonly #decoder: FrameDecoder;
  readonly #output: Output;
  readonly #advertised: { readonly host: string; readonly port: number };
  readonly #listener: string | undefined;
  readonly #sasl: SaslSession | null;
  readonly #bytesMax: number;
  readonly #batchBytesMax: number;
  readonly #onTooLarge: ConnectionOptions["onTooLarge"];
  readonly #onOwnerFull: ConnectionOptions["onOwnerFull"];
  readonly peer: string;
  /** What the connection holds is charged to its principal, or to its address. */
  owner = "";
  #isAdmitted = false;
  readonly connectionBytes: number;
  #memory: ConnectionMemory;
  /** The login with the client's certificate. */
  certificate: Identity | null = null;
  readonly #gate: RequestGate;
  readonly #inFlight = new RequestsInFlight();
  /** The last request was not a Produce, so no request may start until it completes. */
  #isExclusive = false;
  hasProduced = false;
  /** The request whose first piece has started, and whose last has not. */
  #split: SplitProduce | null = null;
  #isPaused = false;
  #pausedAt = 0;
  #isClosed = false;
  #isFinishing = false;
  /** When the client last sent a byte, got a response or could continue to send, in monotonic ms. */
  lastActive: number;
  isHandshaking = false;
  /** `sentBytes` at the last stall check, and when it last changed. */
  #lastSentBytes = 0;
  #lastSentAt: number;

  constructor(
    host: Host,
    socket: KafkaSocket,
    pool: AssemblyPool,
    {
      listener,
      advertised,
      bytesMax,
      memory,
      onTooLarge,
      onOwnerFull,
      isPlaintext,
      sasl,
    }: ConnectionOptions,
  ) {
    this.#listener = listener;
    this.#sasl = sasl;
    this.#bytesMax = bytesMax;
    this.#onTooLarge = onTooLarge;
    this.#host = host;
    this.#socket = socket;
    this.#gate = new RequestGate(host, this);
    this.throttle = new ConnectionThrottle(host.quotas, () => {
      host.wake();
      this.resume();
      host.flush();
    });
    this.#onOwnerFull = onOwnerFull;
    this.#isPlaintext = isPlaintext && descriptorOf(socket) >= 0;
    this.#decoder = new FrameDecoder(
      this,
      pool,
      sasl === null ? bytesMax : unauthenticatedRequestBytesMax,
    );
    this.#decoder.wholeBytesMax = largestRequestOf(memory);
    this.#batchBytesMax = largestBatchOf(memory);
    this.#output = new Output(socket, this.#isPlaintext, host.budgets.responses.capacity);
    this.connectionBytes = bytesPerConnection("kafka", !isPlaintext);
    this.#advertised = advertised ?? {
      host: unmapAddress(socket.localAddress),
      port: socket.localPort,
    };
    this.peer = unmapAddress(socket.remoteAddress);
    this.#memory = this.#createMemory();
    this.id = host.addConnection(this);
    this.lastActive = host.now();
    this.#lastSentAt = this.lastActive;
  }

  readonly #read = (target: Uint8Array, start: number, end: number): number => {
    const count = receiveFrom(descriptorOf(this.#socket), target.subarray(start, end));
    this.#host.counters.bytesIn += count;
    if (count > 0) this.lastActive = this.#host.now();
    return count;
  };

  get closed(): boolean {
    return this.#isClosed;
  }

  /** Whether the client has completed the TLS and SASL handshakes that its listener requires. */
  get isEstablished(): boolean {
    return !this.isHandshaking && this.#sasl?.identity !== null;
  }

  /** A SASL login names the principal, but also ends when the certificate expires. */
  get #identity(): Identity | null {
    const { certificate } = this;
    const login = this.#sasl?.identity ?? null;
    if (login === null || certificate === null) return login ?? certificate;
    return { ...login, isValid: () => login.isValid() && certificate.isValid() };
  }

  get #principal(): string {
    return (this.#sasl?.identity ?? this.certificate)?.principal ?? anonymous;
  }

  get isRevoked(): boolean {
    return this.#identity?.isValid() === false;
  }

  get loginTimeoutReason(): string {
    return `${this.isHandshaking ? "TLS" : "SASL"} handshake timed out`;
  }

  /** Charges the connection to its current login. Closes it if that owner has too many. */
  updateOwner(): void {
    const { peer, isEstablished } = this;
    const principal = this.#principal;
    const owner = isEstablished ? ownerOf({ principal, clientAddress: peer }) : peer;
    if (this.#isClosed) return;
    if (owner === this.owner && isEstablished === this.#isAdmitted) return;
    this.#memory.release();
    this.owner = owner;
    this.#isAdmitted = isEstablished;
    this.#memory = this.#createMemory();
    this.#host.connectionTable.admit(this, isEstablished ? owner : null);
  }

  #createMemory(): ConnectionMemory {
    return new ConnectionMemory(this.#host.budgets, this.owner, this.#isAdmitted, {
      onGranted: () => {
        this.lastActive = this.#host.now();
        this.#host.markDirty(this);
      },
      onEvict: () => this.close("too many unauthenticated connections"),
    });
  }

  /** Whether the node holds back the next request for lack of memory, which is not the client's fault. */
  get isWaitingForMemory(): boolean {
    return this.#memory.isWaiting;
  }

  /**
   * For how long the client has sent nothing of a request that has its memory, and has read nothing of
   * its responses. Both are 0 while an append awaits its response. Must be called periodically.
   */
  stalledMs(now: number): { readonly sending: number; readonly reading: number } {
    const { pendingBytes, sentBytes } = this.#output;
    if (pendingBytes === 0 || sentBytes !== this.#lastSentBytes) {
      this.#lastSentBytes = sentBytes;
      this.#lastSentAt = now;
    }
    if (this.#isProducing) return { sending: 0, reading: 0 };
    const isReceiving = this.#memory.hasReservation && !this.#isPaused;
    return { sending: isReceiving ? now - this.lastActive : 0, reading: now - this.#lastSentAt };
  }

  pauseAt(now: number): Pause | null {
    if (!this.#isPaused) return null;
    const cause = this.#gate.isWaitingToWrite ? "disk" : this.#memory.pauseCause(this.hasProduced);
    return cause && { owner: this.owner, cause, pausedMs: Math.round(now - this.#pausedAt) };
  }

  get #isProducing(): boolean {
    return this.#inFlight.count > 0 && !this.#isExclusive;
  }

  /** Stops starting requests, for shutdown. */
  finish(): void {
    this.#isFinishing = true;
  }

  /** Undoes `finish`. */
  reopen(): void {
    this.#isFinishing = false;
    this.resume();
  }

  /** Whether a Produce is in flight or a response is unsent. */
  get hasPendingWork(): boolean {
    if (this.#isClosed) return false;
    return this.#output.pendingBytes > 0 || this.#isProducing || this.#split !== null;
  }

  /** Takes over the chunk, which must not be a Buffer, whose `slice` does not copy. */
  onData(chunk: Uint8Array): void {
    if (this.#isClosed) return;
    this.#host.wake();
    // The tick can close connections.
    if (this.#isClosed) return;
    this.lastActive = this.#host.now();
    this.#host.counters.bytesIn += chunk.byteLength;
    this.#gate.onData();
    this.#decoder.push(chunk);
    this.#pull();
    this.updateReading();
  }

  /** Reads large requests directly, which stops exactly where one has to wait. */
  #pull(): void {
    if (this.#isPlaintext && !this.#isClosed) this.#decoder.pull(this.#read, this.#canReceive);
  }

  /** A throttled client must not keep memory from its owner's other clients while it waits. */
  readonly #canReceive = (frameBytes: number): boolean =>
    frameBytes <= unchargedBytesMax ||
    (this.throttle.isMuted
      ? this.#memory.hasReservation
      : this.#reserve(frameBytes, (this.#decoder.peek(1) ?? produceKey) === produceKey));

  #reserve(frameBytes: number, mayBeProduce: boolean): boolean {
    if (this.#decoder.isSplitting) return this.#memory.reserve(this.#pieceBytesMax, true);
    return this.#memory.reserve(frameBytes, mayBeProduce);
  }

  get #pieceBytesMax(): number {
    return this.#batchBytesMax + pieceExtraBytes;
  }

  /** Called when the socket is writable again. */
  onDrain(): void {
    this.flush();
  }

  /** Retries the request that had to wait, if there is one. */
  resume(): void {
    if (this.#isClosed) return;
    if (this.#decoder.isPaused) this.#decoder.resume();
    if (this.#isPaused) this.#pull();
    this.updateReading();
  }

  onClose(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.throttle.cancel();
    this.#gate.close();
    this.#decoder.release();
    this.#host.connectionTable.remove(this);
    this.#memory.release();
    // The node may keep a request after a disconnect, and it does not respond to one that it cancels.
    for (const { apiKey, reservation } of this.#inFlight.takeAll())
      if (isFetch(apiKey)) reservation?.release();
      else if (apiKey !== produceKey && reservation?.isGranted)
        this.#host.defer(() => reservation.release(), receiveTimeoutMs);
    this.#output.release();
    this.#host.removeConnection(this);
  }

  /** Closes the connection. `reason` is logged and used as a metric label. */
  close(reason: string, remedy?: string, request?: CloseDetails["request"]): void {
    if (this.#isClosed) return;
    this.#host.countRejection(reason, this.peer, { owner: this.owner, remedy, request });
    this.#output.flush();
    closeSocket(this.#socket, this.#isPlaintext);
    this.onClose();
  }

  admit(bytes: Uint8Array, start: number, end: number): boolean {
    // Neither a shutdown nor a quota interrupts a request, whose client would only send all of it again.
    const isNew = this.#split === null;
    if (this.#isClosed || (isNew && (this.#isFinishing || this.throttle.isMuted))) return false;
    if (this.#gate.isQueued) return false;
    const isProduce = !isNew || isProduceFrame(bytes, start);
    const inFlight = this.#inFlight.count;
    if (inFlight > 0 && (this.#isExclusive || !isProduce) && !this.#canJoin(bytes, start, end))
      return false;
    if (!isProduce && this.#gate.yieldTurn()) return false;
    if (inFlight >= connectionRequestsMax) return false;
    if (isNew && this.#host.failures?.mustWait(this, bytes.subarray(start, end))) return false;
    const bytesMax = Math.min(connectionBytesInFlightMax, isNew ? Infinity : this.#pieceBytesMax);
    const { requestBytes } = this.#inFlight;
    if (requestBytes > 0 && requestBytes + (end - start) > bytesMax) return false;
    const pendingBytes = this.#output.pendingBytes + this.#inFlight.earlyResponseBytes;
    if (pendingBytes > connectionOutputBytesMax || this.#memory.hasTooMuchOutput) return false;
    const needsMemory = isProduce || end - start > unchargedBytesMax || this.#memory.isWaiting;
    if (needsMemory && !this.#reserve(end - start, isProduce)) return false;
    if (isNew && this.#host.quotas.isActive && this.isEstablished) {
      const header = decodeRequestHeader(bytes, start, end);
      const clientId = isRejected(header) ? null : header.clientId;
      const client = { principal: this.#principal, clientId, clientAddress: this.peer };
      const isAdmitted = this.throttle.admit(client, isProduce);
      if (this.throttle.isOverdue) this.close("producer_byte_rate exceeded");
      if (!isAdmitted) return false;
    }
    return this.#gate.tryStart(end - start, isProduce);
  }

  #canJoin(bytes: Uint8Array, start: number, end: number): boolean {
    if (this.#inFlight.count > 1 || this.#inFlight.oldest?.apiKey !== shareFetchKey) return false;
    return end - start >= 2 && bytes[start] === 0 && bytes[start + 1] === shareFetchKey;
  }

  onInvalidLength(length: number): void {
    // A TLS handshake record, version 3.x (RFC 8446, section 5.1).
    if (length >>> 16 === 0x1603) return this.close("TLS handshake on a plaintext listener");
    const bytesMax = Math.min(this.#bytesMax, this.#decoder.wholeBytesMax);
    if (length > bytesMax && this.isEstablished) this.#onTooLarge(this.#principal, length);
    this.close(length > 0 ? "request larger than the limit" : "request length below 1");
  }

  onFrame(bytes: Uint8Array, start: number, end: number): void {
    if (this.#isClosed) return;
    const receivedMs = this.#gate.takeReceivedMs();
    if (this.certificate?.isValid() === false) return this.close("session expired");
    const sasl = this.#sasl;
    if (sasl?.expectsBareMessage) return this.#onBareSaslMessage(sasl, bytes.slice(start, end));
    const header = decodeRequestHeader(bytes, start, end);
    if (isRejected(header)) return this.close("malformed request header");
    const { api } = header;
    if (api === null) return this.close("unknown API key");
    const violation = sasl?.admit(api.name);
    if (violation) return this.close(violation);
    const isNewerVersion = api.key === apiVersionsKey && header.apiVersion > api.versions[1];
    if (!header.versionKnown && !isNewerVersion) return this.#closeForVersion(api, header);
    let body = bytes;
    let from = header.bodyStart;
    let to = end;
    if (api.key !== produceKey && !isFetch(api.key)) {
      // The receive buffer is reused. Produce is finished with it after the step, and a fetch has no bytes.
      body = bytes.slice(from, to);
      from = 0;
      to = body.byteLength;
    }
    // ApiVersions in an unknown version gets a response without its body being decoded.
    const version = header.versionKnown ? header.apiVersion : 0;
    if (!header.versionKnown) to = from;
    const elementsMax = elementsMaxOf(this.#host.node.broker);
    const elements = { left: elementsMax };
    const request = decodeRequest(api, version, body, from, to, elements);
    if (isRejected(request)) return this.#closeForBody(api, request.reason);
    const reservation = this.#memory.takeReservation();
    const order = this.#startRequest(api.key, end - start, reservation);
    // Strings are copied from the body, but batches are not.
    const copiedBytes = api.key === produceKey ? 0 : to - from;
    reservation?.grow((elementsMax - elements.left) * requestElementBytes + copiedBytes);
    const call = this.#callOf(header, request, order, reservation, receivedMs);
    if (sasl !== null && (sasl.isExchanging || api.name === "SaslHandshake"))
      return this.#onSaslRequest(sasl, call, end - start);
    this.#submit(api, call);
  }

  onPiece(bytes: Uint8Array, start: number, end: number, restBytes: number): NextPiece | null {
    const receivedMs = this.#gate.takeReceivedMs();
    const isFirst = this.#split === null;
    if (isFirst) this.#startSplit(bytes, start, end, restBytes);
    if (this.certificate?.isValid() === false) this.close("session expired");
    const violation = this.#sasl?.admit(apis.Produce.name);
    if (violation) this.close(violation);
    const split = this.#split;
    if (split === null || this.#isClosed) return null;
    const from = isFirst ? split.header.bodyStart : start;
    const piece = split.splitter.next(bytes, from, end, restBytes);
    if (!isRejected(piece)) split.elementCount += piece.elementCount;
    if (isRejected(piece) || split.elementCount > elementsMaxOf(this.#host.node.broker)) {
      this.#closeForBody(apis.Produce, isRejected(piece) ? piece.reason : "elements");
      return null;
    }
    const isLast = restBytes === 0;
    const size = piece.end - start;
    const resultBytes = piece.elementCount * requestElementBytes;
    const reservation = isLast
      ? this.#memory.takeReservation()
      : this.#memory.reservePiece(size, resultBytes);
    if (isLast) reservation?.grow(resultBytes);
    const order = this.#startRequest(produceKey, size, reservation);
    split.addPiece(order, isLast);
    if (isLast) this.#split = null;
    this.#submit(
      apis.Produce,
      this.#callOf(split.header, piece.request, order, reservation, receivedMs),
    );
    return piece;
  }

  /** Sets `#split` from the first piece, or closes the connection. */
  #startSplit(bytes: Uint8Array, start: number, end: number, restBytes: number): void {
    if (!isProduceFrame(bytes, start)) return this.onInvalidLength(end - start + restBytes);
    const header = decodeRequestHeader(bytes, start, end);
    if (isRejected(header)) return this.close("malformed request header");
    if (!header.versionKnown) return this.#closeForVersion(apis.Produce, header);
    this.#split = new SplitProduce(header, this.#batchBytesMax);
  }

  /** The protocol has no response for this, so only the log can tell the user. */
  #closeForVersion({ name, versions: [min, max] }: AnyApi, header: RequestHeader): void {
    const { apiVersion, clientId } = header;
    const remedy =
      apiVersion < min
        ? "raise the Kafka version that the client is set to, to 2.1 or later, or upgrade its library"
        : "lower the Kafka version that the client is set to, or let it negotiate the version";
    this.close("unsupported API version", `${name} has versions ${min} to ${max}; ${remedy}`, {
      api: name,
      apiVersion,
      clientId: abbreviate(clientId ?? "", 256),
    });
  }

  #closeForBody({ name }: AnyApi, reason: RejectionReason): void {
    if (reason !== "elements") return this.close(`malformed ${name} request: ${reason}`);
    this.close(
      `too many elements in a ${name} request`,
      "name fewer topics, partitions or groups at once, or raise server.memory_limit",
    );
  }

  #callOf(
    header: RequestHeader,
    request: unknown,
    order: number,
    reservation: Reservation | null,
    receivedMs: number,
  ): ReceivedCall {
    return {
      connection: this.id,
      order,
      apiKey: header.apiKey,
      version: header.apiVersion,
      correlationId: header.correlationId,
      clientId: header.clientId,
      host: this.#advertised.host,
      port: this.#advertised.port,
      listener: this.#listener,
      principal: this.#principal,
      identity: this.#identity,
      clientAddress: this.peer,
      isKafkaConnection: true,
      request,
      summaries: noSummaries,
      receivedMs,
      reservation,
    };
  }

  #submit(api: AnyApi, call: ReceivedCall): void {
    if (this.#host.failures?.rejects(this, api, call)) return;
    this.#host.request(this.throttle.onRequest(call));
  }

  /** Returns the request's `order`. */
  #startRequest(apiKey: number, bytes: number, reservation: Reservation | null): number {
    this.#isExclusive = apiKey !== produceKey;
    if (this.#isExclusive) this.#gate.useTurn();
    else this.hasProduced = true;
    this.#host.counters.requests += 1;
    return this.#inFlight.add({ apiKey, bytes, reservation, split: this.#split });
  }

  #onSaslRequest(sasl: SaslSession, call: Call, frameBytes: number): void {
    if (sasl.isExchanging) {
      const { authBytes } = call.request as SaslAuthenticateRequest; // proof: `admit` allows no other
      return void this.#authenticate(sasl, authBytes, frameBytes, (response) =>
        this.respond(call, response),
      );
    }
    const { mechanism } = call.request as SaslHandshakeRequest; // proof: the caller checked the API
    const response = sasl.handshake(mechanism, call.version);
    this.#decoder.bytesMax = unauthenticatedRequestBytesMax;
    this.respond(call, response);
    if (response.errorCode !== ErrorCode.NONE) this.close("unsupported SASL mechanism");
  }

  /** This format has no error response, so a failure only closes the connection. */
  #onBareSaslMessage(sasl: SaslSession, message: Uint8Array): void {
    this.#startRequest(saslAuthenticateKey, message.byteLength, this.#memory.takeReservation());
    void this.#authenticate(sasl, message, message.byteLength, ({ errorCode, authBytes }) => {
      if (errorCode !== ErrorCode.NONE) return;
      const prefix = Buffer.alloc(4);
      prefix.writeInt32BE(authBytes.byteLength);
      this.#output.append(Buffer.concat([prefix, authBytes]));
      this.#completeRequest();
      this.#host.markDirty(this);
    });
  }

  async #authenticate(
    sasl: SaslSession,
    message: Uint8Array,
    frameBytes: number,
    send: (response: SaslAuthenticateResponse) => void,
  ): Promise<void> {
    const response = await sasl.authenticate(message, frameBytes);
    if (this.#isClosed) return;
    if (response !== null) send(response);
    if (response?.errorCode !== ErrorCode.NONE) this.close("authentication failed");
    else if (!sasl.isExchanging) {
      this.#decoder.bytesMax = this.#bytesMax;
      this.updateOwner();
    }
    this.#host.flush();
  }

  closeAfter(call: Call, reason: string): void {
    const split = this.#inFlight.at(call.order)?.split;
    if (!split) return this.close(reason);
    split.closeReason = reason;
    this.respond(call, null);
  }

  /** Encodes a response. A null response (acks=0) sends nothing but still completes the request. */
  respond(call: Call, result: unknown): void {
    if (this.#isClosed || this.#host.failures?.replacesResponse(this, call, result)) return;
    // The pieces of a request are consecutive, so any one of them can carry its response.
    const split = this.#inFlight.at(call.order)?.split;
    const response = split
      ? split.addResponse(call.order, result as ProduceResponse | null) // proof: a piece is a Produce
      : result;
    if (split?.isComplete && split.closeReason !== null) return this.close(split.closeReason);
    const api = apiOf(call.apiKey);
    assert(api !== undefined, "the API has a schema");
    // During a SASL exchange, the client is replacing its login.
    const identity = this.#sasl?.isExchanging ? this.certificate : this.#identity;
    if (isResponseWithheld(identity, api.name)) return this.close("session expired");
    const isNext = this.#inFlight.isNext(call.order);
    const writer = isNext ? this.#output.writer() : takeScratch();
    if (isNext && isFetch(api.key)) writer.holes = [];
    // The first batch of a fetch can be larger than the pool.
    const bytesMax = isFetch(api.key) ? responseBytesMax : responseBytesMaxOf(this.#host.budgets);
    if (
      response !== null &&
      !encode(writer, api, call, this.throttle.onResponse(call, response), bytesMax)
    )
      return this.close("response larger than the limit");
    if (isNext) {
      this.#output.fillHoles(this.#host.disk.held);
      this.#completeRequest();
    } else {
      const encoded = writer.bytes.slice(0, writer.position);
      if (writer.bytes.length === scratchBytes) scratch = writer;
      this.#inFlight.holdResponse(call.order, encoded);
    }
    this.#host.markDirty(this);
    // One batch can wake thousands of fetches in a single step.
    if (this.#output.pendingBytes <= deferredOutputBytesMax) return;
    this.#write();
    this.#host.checkMemory();
  }

  /** Writes the encoded responses to the socket. Called once at the end of each event. */
  flush(): void {
    if (this.#isClosed) return;
    this.#write();
    this.resume();
  }

  #write(): void {
    this.#output.flush();
    this.#memory.setOutput(this.#output.heldBytes + this.#inFlight.earlyResponseBytes);
  }

  #completeRequest(): void {
    this.lastActive = this.#host.now();
    this.#inFlight.completeNext(this.#output);
  }

  /** Pauses or resumes the socket. */
  updateReading(): void {
    if (this.#isClosed) return;
    const decoder = this.#decoder;
    const memory = this.#memory;
    const canReceive = this.#canReceive(decoder.partialFrameBytes);
    const { hasReservation } = memory;
    memory.setUnread(decoder.backlogBytes + (hasReservation ? 0 : decoder.assemblyBytes));
    const isOwnerFull =
      memory.hasTooMuchOutput || (!hasReservation && memory.hasTooMuchUnread(this.hasProduced));
    if (isOwnerFull) this.#onOwnerFull(this);
    const isThrottled = this.hasProduced && this.throttle.isMuted && !hasReservation;
    const mustPause = decoder.isPaused || !canReceive || isOwnerFull || isThrottled;
    if (this.#isClosed || mustPause === this.#isPaused) return;
    this.#isPaused = mustPause;
    this.#pausedAt = this.#host.now();
    if (this.#isPaused) return this.#socket.pause();
    this.lastActive = this.#host.now();
    this.#socket.resume();
  }
}

/** Returns an empty writer for a response that must wait. Only a small one is kept for reuse. */
function takeScratch(): Writer {
  const writer = scratch ?? new Writer(scratchBytes);
  scratch = null;
  writer.reset();
  return writer;
}

/** Returns false if the response exceeds `bytesMax`. */
function encode(
  writer: Writer,
  api: AnyApi,
  call: Call,
  response: unknown,
  bytesMax: number,
): boolean {
  // An unknown ApiVersions version gets a v0 response.
  const version = call.version > api.versions[1] ? 0 : call.version;
  const value = response as Readonly<Record<string, unknown>>; // proof: built by this API's handler
  return encodeResponseFrame(api, version, call.correlationId, writer, value, bytesMax);
}

function isProduceFrame(bytes: Uint8Array, start: number): boolean {
  return bytes[start] === 0 && bytes[start + 1] === produceKey;
}
