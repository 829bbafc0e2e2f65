// A connection to one node. Requests are pipelined and responses arrive in request order, so one
// timeout closes the whole connection. A timeout counts from the last byte that has moved (ADR 365).
//
// `open` negotiates API versions and logs in. Requests may be sent once `usable` has resolved, which can be a
// round trip earlier (ADR 366). None of them returns before `open` has succeeded.

import { connect, isIP, type Socket } from "node:net";
import { type ConnectionOptions as TlsConnectOptions, connect as connectTls } from "node:tls";
import { version as softwareVersion } from "../../../package.json" with { type: "json" };
import { ErrorCode } from "../../base/error_code.ts";
import { extensionsLevel } from "../../contracts/operations/features.ts";
import type { Api, Fields, Struct } from "../../../proto/schema.ts";
import { type AnyApi, type ApiName, apis, isFetch } from "../../wire/apis.ts";
import { decodeResponse } from "../../wire/codec.ts";
import { decodeResponseHeader, encodeRequestFrame } from "../../wire/frame.ts";
import { DecodeRejection } from "../../wire/rejection.ts";
import { Writer } from "../../wire/writer.ts";
import { fieldOf } from "../arguments/arguments.ts";
import { activeNow } from "./clock.ts";
import {
  ConnectionRejectedError,
  KafkaError,
  LoginRequiredError,
  NotKafkaError,
  TlsMismatchError,
  UnreachableError,
  UsageError,
} from "../errors.ts";
import type { Transfer } from "./fetch_size.ts";
import { FrameDecoder } from "./frame_decoder.ts";
import { type NodeVersions, noVersions, versionsOf } from "./node_versions.ts";
import { Outbox } from "./outbox.ts";
import { check } from "./responses.ts";
import type { SaslOptions } from "./sasl.ts";
import { type Endpoint } from "../../admin/admin.ts";

/** Certificates and keys are in PEM format. */
export interface TlsOptions {
  /** The CAs to trust instead of the runtime's. */
  readonly ca?: Pem | Pem[];
  /** The client's certificate chain and private key, for mTLS. */
  readonly cert?: Pem;
  readonly key?: Pem;
  /** Decrypts `key`. */
  readonly passphrase?: string;
  /** The name that each node's certificate must have. Default: the node's host. */
  readonly serverName?: string;
  /** False accepts any certificate. Default true. */
  readonly rejectUnauthorized?: boolean;
}

type Pem = string | Uint8Array;

export interface ConnectionOptions {
  /** Sent in every request header. */
  readonly clientId: string;
  readonly connectTimeoutMs: number;
  /** How long a request and its response may make no progress, in addition to any long-poll wait. */
  readonly requestTimeoutMs: number;
  /** False means plaintext. */
  readonly tls: boolean | TlsOptions;
  readonly sasl?: SaslOptions | undefined;
}

/** Further requests wait until a response arrives. */
const requestsInFlightMax = 64;
/** Interval between timeout checks. */
const sweepMs = 250;
/** A response is overdue after this time, in addition to any long-poll wait or throttle. */
const overdueMs = 1000;
/** The part of a session's lifetime after which the client authenticates again (KIP-368). */
const sessionUsedMax = 0.8;
/** What may follow the last message of a login. Until the node has checked that, it accepts little. */
const earlyBytesMax = 4096;
const softwareName = "pyralog-client";

interface PendingRequest {
  readonly api: AnyApi;
  readonly version: number;
  readonly correlationId: number;
  readonly sentAt: number;
  /** The position in the outgoing stream after its last byte. */
  readonly end: number;
  /** How long the request allows the broker to wait for records. */
  waitMs: number;
  readonly timeoutMs: number;
  readonly complete: (bytes: Uint8Array, version: number, bodyStart: number) => void;
  readonly fail: (error: Error) => void;
}

const loginApis: readonly AnyApi[] = [apis.ApiVersions, apis.SaslHandshake, apis.SaslAuthenticate];

export class Connection implements Endpoint {
  /** One timer checks all open connections, so that an idle process rarely wakes up. */
  static readonly #watched = new Set<Connection>();
  static #sweep: NodeJS.Timeout | undefined;
  readonly address: string;
  /** Called before a request that has timed out fails. */
  onTimeout = (): void => {};
  /** Called every `sweepMs` while `isOverdue`. */
  onOverdue = (): void => {};
  /** Called once, when either side has closed the connection. */
  readonly closeListeners = new Set<() => void>();
  /** When the last bytes arrived. Monotonic ms. */
  receivedAt = -Infinity;
  /** The last response to a Fetch or ShareFetch. */
  lastFetch: Transfer = { bytes: 0, ms: 0 };
  /** The shortest time that a response has taken. */
  roundTripMs = Infinity;
  /** What the node supports. Until it has responded to ApiVersions, this is the assumption of `open`. */
  versions = noVersions;
  /** `open` has succeeded. */
  isEstablished = false;
  readonly #usable = Promise.withResolvers<Connection>();
  readonly #established = Promise.withResolvers<void>();
  /** When the last request was queued, or else when the connection attempt began. */
  #sentAt = activeNow();
  /**
   * When the kernel last accepted bytes of the oldest request, or bytes ahead of it. It also accepts later
   * requests on a dead connection, so those do not count.
   */
  #writtenAt = -Infinity;
  /** When the first bytes of the next response arrived. */
  #responseStartedAt = 0;
  /** Fails the connection attempt. Null unless one is in progress. */
  #abortConnect: ((error: Error) => void) | null = null;
  readonly #options: ConnectionOptions;
  readonly #input = new FrameDecoder();
  /** Requests in flight, in send order. */
  readonly #pending: PendingRequest[] = [];
  readonly #slotWaiters: (() => void)[] = [];
  readonly #drainWaiters: (() => void)[] = [];
  #socket: Socket | null = null;
  #outbox: Outbox | null = null;
  #correlationId = 0;
  /** A broker that throttles this client does not read its requests, so they must not time out. */
  #throttledUntil = -Infinity;
  #closeReason: Error | null = null;
  /** In real time, because a session also expires while the process is frozen. */
  #reauthenticateAt = Number.POSITIVE_INFINITY;
  #reauthentication: Promise<void> = Promise.resolve();
  /** Requests that are waiting for the re-authentication. Later ones must not overtake them. */
  #sessionWaiterCount = 0;
  /** The node has responded to ApiVersions and to nothing else. */
  #mayNeedLogin = false;
  /** The node has responded to nothing after the login. That is when it applies a user's limits. */
  #isNew = true;

  constructor(address: string, options: ConnectionOptions) {
    this.address = address;
    this.#options = options;
    // The caller of `open` gets the error in any case.
    void Promise.allSettled([this.#usable.promise, this.#established.promise]);
  }

  static open(address: string, options: ConnectionOptions): Promise<Connection> {
    return new Connection(address, options).open();
  }

  static #watch(connection: Connection): void {
    if (Connection.#watched.add(connection).size > 1) return;
    Connection.#sweep = setInterval(() => {
      for (const each of Connection.#watched) each.#expire();
    }, sweepMs);
  }

  /**
   * Connects, negotiates API versions and logs in. `close` interrupts it. With `assumed` versions, nothing
   * waits for the negotiation.
   */
  async open(
    versionsTimeoutMs = this.timeoutMs,
    assumed: NodeVersions | null = null,
  ): Promise<Connection> {
    Connection.#watch(this);
    try {
      await this.#connect();
      this.versions = assumed ?? noVersions;
      const negotiated = this.#negotiate(versionsTimeoutMs);
      if (assumed === null) await negotiated;
      await Promise.all([negotiated, this.#authenticate()]);
    } catch (error) {
      this.close();
      this.#usable.reject(error);
      this.#established.reject(error);
      throw error;
    }
    this.isEstablished = true;
    this.#outbox?.allowOnly(Infinity);
    this.#usable.resolve(this);
    this.#established.resolve();
    return this;
  }

  /** Resolves once requests can be sent. If `open` fails, this or those requests reject with its error. */
  get usable(): Promise<Connection> {
    return this.#usable.promise;
  }

  /** Settles like `open`. */
  get established(): Promise<void> {
    return this.#established.promise;
  }

  /** When the client began to wait for the node, in monotonic ms. Infinite if it is not waiting. */
  get waitingSince(): number {
    const isBlocked = this.#abortConnect !== null || this.#hasUnwritten;
    return this.#pending[0]?.sentAt ?? (isBlocked ? this.#sentAt : Infinity);
  }

  get #hasUnwritten(): boolean {
    return this.#outbox?.isEmpty === false && !this.isClosed;
  }

  /** For how long the oldest request has made no progress. Negative if the client is not waiting. */
  get #silentMs(): number {
    return activeNow() - Math.max(this.waitingSince, this.#writtenAt, this.receivedAt);
  }

  get isOverdue(): boolean {
    const silentMs = Math.min(this.#silentMs, activeNow() - this.#throttledUntil);
    return silentMs >= overdueMs + (this.#pending[0]?.waitMs ?? 0);
  }

  /** Call it after a request that ends the long poll in flight, whose response is then due. */
  endWait(): void {
    const [first] = this.#pending;
    if (first !== undefined) first.waitMs = Math.min(first.waitMs, activeNow() - first.sentAt);
  }

  get isClosed(): boolean {
    return this.#closeReason !== null;
  }

  /** The number of requests waiting for a response. */
  get inFlight(): number {
    return this.#pending.length;
  }

  /** The requests in flight fail with `reason`. */
  close(reason = new UnreachableError(this.address, "the client closed the connection")): void {
    this.#fail(reason);
  }

  /** Times the requests in flight out early, because the cluster has replaced the node. */
  abandon(): void {
    this.onTimeout();
    this.close(
      new UnreachableError(this.address, "stopped responding, and the cluster has failed over"),
    );
  }

  /**
   * Whether the node is Pyralog, of a release that supports this feature level. The node itself rejects
   * what the cluster's finalized level does not allow yet.
   */
  supportsLevel(level: number): boolean {
    return this.versions.level >= level;
  }

  supports(api: AnyApi): boolean {
    return this.versions.ranges.has(api.key);
  }

  /**
   * Returns the newest version of `api`, up to `cap`, that both sides support.
   * @throws KafkaError UNSUPPORTED_VERSION if there is none.
   */
  versionOf(api: AnyApi, cap = api.versions[1]): number {
    const supported = this.versions.ranges.get(api.key);
    const version = Math.min(cap, api.versions[1], supported?.[1] ?? -1);
    if (supported === undefined || version < Math.max(api.versions[0], supported[0])) {
      throw new KafkaError(ErrorCode.UNSUPPORTED_VERSION, `${api.name} at ${this.address}`);
    }
    return version;
  }

  get timeoutMs(): number {
    return this.#options.requestTimeoutMs;
  }

  newestVersion(api: ApiName): number {
    return this.supports(apis[api]) ? this.versionOf(apis[api]) : -1;
  }

  readonly call: Endpoint["call"] = (name, body, versionMax) => {
    const api: AnyApi = apis[name];
    return this.request(api, this.versionOf(api, versionMax), body as never) as never; // proof: the types of this API
  };

  /** A topic that an admin operation names is not going to appear by retrying. */
  errorOf(code: number, subject: string, message: string | null): KafkaError {
    return code === ErrorCode.UNKNOWN_TOPIC_OR_PARTITION && subject.startsWith("topic ")
      ? new KafkaError(code, subject, null, false)
      : new KafkaError(code, subject, message);
  }

  /**
   * Sends a request and returns its response. `timeoutMs` replaces the request timeout, so for a long
   * poll it must include the broker's wait.
   * @throws UnreachableError if no response arrives. The request may have been executed.
   */
  async request<Q extends Fields, R extends Fields>(
    api: Api<Q, R>,
    version: number,
    value: Struct<Q>,
    timeoutMs = this.timeoutMs,
  ): Promise<Struct<R>> {
    while (this.#pending.length >= requestsInFlightMax && this.#closeReason === null) {
      const { promise, resolve } = Promise.withResolvers<void>();
      this.#slotWaiters.push(resolve);
      await promise;
    }
    const response = this.#inSession(() => this.#sendRequest(api, version, value, timeoutMs));
    // With SCRAM, the node has yet to prove its identity.
    return this.isEstablished ? response : response.finally(() => this.#established.promise);
  }

  /** Calls `send` immediately, unless the SASL session must be renewed first. */
  async #inSession<T>(send: () => T | Promise<T>): Promise<T> {
    if (performance.now() >= this.#reauthenticateAt) {
      this.#reauthenticateAt = Number.POSITIVE_INFINITY;
      this.#reauthentication = this.#authenticate().catch((error: unknown) =>
        this.#fail(error instanceof Error ? error : new Error(String(error))),
      );
    } else if (this.#sessionWaiterCount === 0) return send();
    this.#sessionWaiterCount += 1;
    await this.#reauthentication;
    this.#sessionWaiterCount -= 1;
    return send();
  }

  /** Only Pyralog is known to read a request that arrives during a login. */
  async #authenticate(): Promise<void> {
    const { sasl } = this.#options;
    if (sasl === undefined) return this.#usable.resolve(this);
    const { runExchange } = await import("./sasl.ts");
    const canPipeline = this.supportsLevel(extensionsLevel);
    const handshake = this.#selectMechanism(sasl.mechanism);
    if (!canPipeline) await handshake;
    const exchange = runExchange(sasl, async (message, isLast) => {
      // The last message has the credentials.
      if (isLast) await handshake;
      const sentAt = performance.now();
      const version = this.versionOf(apis.SaslAuthenticate);
      const request = { authBytes: Buffer.from(message) };
      const sent = this.#sendRequest(apis.SaslAuthenticate, version, request);
      if (isLast && canPipeline && !this.isEstablished) {
        this.#outbox?.allowOnly(earlyBytesMax);
        this.#usable.resolve(this);
      }
      const response = await sent;
      check(response.errorCode, this.address, response.errorMessage);
      if (response.sessionLifetimeMs > 0)
        this.#reauthenticateAt = sentAt + response.sessionLifetimeMs * sessionUsedMax;
      return Buffer.from(response.authBytes).toString();
    });
    await Promise.all([handshake, exchange]);
  }

  async #selectMechanism(mechanism: string): Promise<void> {
    const { errorCode, mechanisms } = await this.#sendRequest(apis.SaslHandshake, 1, { mechanism });
    const accepted = mechanisms.join(", ") || "no SASL mechanism";
    check(errorCode, this.address, `the listener accepts ${accepted}`);
  }

  /** For Produce with acks=0. Resolves once the socket has accepted the bytes. */
  async sendWithoutResponse<Q extends Fields, R extends Fields>(
    api: Api<Q, R>,
    version: number,
    value: Struct<Q>,
  ): Promise<void> {
    await this.#inSession(() => {
      this.#throwIfClosed();
      this.#send(api, version, value);
    });
    if (!this.isEstablished) await this.#established.promise;
    while (this.#hasUnwritten) {
      const { promise, resolve } = Promise.withResolvers<void>();
      this.#drainWaiters.push(resolve);
      await promise;
    }
    this.#throwIfClosed();
  }

  #throwIfClosed(): void {
    if (this.#closeReason !== null) throw this.#closeReason;
  }

  #sendRequest<Q extends Fields, R extends Fields>(
    api: Api<Q, R>,
    version: number,
    value: Struct<Q>,
    timeoutMs = this.timeoutMs,
  ): Promise<Struct<R>> {
    const { promise, resolve, reject } = Promise.withResolvers<Struct<R>>();
    if (this.#closeReason !== null) {
      reject(this.#closeReason);
      return promise;
    }
    const correlationId = this.#send(api, version, value);
    this.#pending.push({
      api: api as AnyApi, // proof: only the key, name and header are used, and they are not generic
      version,
      correlationId,
      sentAt: this.#sentAt,
      end: this.#outbox?.end ?? 0,
      waitMs: Number(value["maxWaitMs"] ?? 0),
      timeoutMs,
      complete: (bytes, supported, bodyStart) => {
        const response = decodeResponse(api, supported, bytes, bodyStart, bytes.length);
        if (response instanceof DecodeRejection) {
          const error = new UnreachableError(this.address, `sent a malformed ${api.name} response`);
          reject(error);
          this.#fail(error);
        } else {
          const throttleTimeMs = Number(response["throttleTimeMs"]);
          if (throttleTimeMs > 0) this.#throttledUntil = activeNow() + throttleTimeMs;
          resolve(response);
        }
      },
      fail: reject,
    });
    return promise;
  }

  #send<Q extends Fields, R extends Fields>(
    api: Api<Q, R>,
    version: number,
    value: Struct<Q>,
  ): number {
    this.#correlationId = (this.#correlationId + 1) % 0x7fffffff;
    // The socket retains the bytes, so each request needs its own writer.
    const writer = new Writer(256);
    const { clientId } = this.#options;
    // With holes, the writer grows once, and each batch is copied once.
    writer.holes = [];
    encodeRequestFrame(api, version, this.#correlationId, clientId, writer, value);
    writer.fillHoles();
    this.#sentAt = activeNow();
    this.#outbox?.add(writer.written());
    return this.#correlationId;
  }

  #onAccepted(position: number): void {
    if (position < (this.#pending[0]?.end ?? Infinity)) this.#writtenAt = activeNow();
    if (!this.#hasUnwritten) for (const resume of this.#drainWaiters.splice(0)) resume();
  }

  async #connect(): Promise<void> {
    const { address } = this;
    const { connectTimeoutMs, tls } = this.#options;
    const parsed = parseAddress(address);
    if (parsed === null) throw new UnreachableError(address, "invalid address");
    const { promise: connected, resolve, reject } = Promise.withResolvers<void>();
    this.#abortConnect = reject;
    const timer = setTimeout(
      () =>
        reject(new UnreachableError(address, `connection timed out after ${connectTimeoutMs} ms`)),
      connectTimeoutMs,
    );
    try {
      const socket = openSocket(parsed, tls);
      this.#socket = socket;
      this.#outbox = new Outbox(socket, {
        onAccepted: (position) => this.#onAccepted(position),
        onError: () => this.#fail(this.#disconnectError()),
      });
      socket.once(tls === false ? "connect" : "secureConnect", resolve);
      socket.on("data", (chunk: Uint8Array) => this.#receive(chunk));
      // A close event follows each error. Once connected, a reset means the same as any other close.
      socket.on("error", reject);
      socket.on("close", () => this.#fail(this.#disconnectError()));
      await connected;
      socket.setNoDelay(true);
      // The close event would wait for unwritten requests.
      socket.on("end", () => this.#fail(this.#disconnectError()));
    } catch (error) {
      throw error instanceof UnreachableError || error instanceof UsageError
        ? error
        : connectFailure(address, error, tls !== false);
    } finally {
      this.#abortConnect = null;
      clearTimeout(timer);
    }
  }

  #disconnectError(): UnreachableError {
    if (this.#mayNeedLogin) return new LoginRequiredError(this.address);
    // With TLS 1.3, a client learns only after its handshake that the node has rejected its certificate.
    const { tls, sasl } = this.#options;
    const isAfterHandshake = this.#abortConnect === null && this.receivedAt === -Infinity;
    if (tls !== false && sasl === undefined && isAfterHandshake)
      return new LoginRequiredError(this.address, "certificate");
    if (this.#isNew) return new ConnectionRejectedError(this.address);
    return new UnreachableError(this.address, "the node closed the connection");
  }

  async #negotiate(timeoutMs: number): Promise<void> {
    const request = {
      clientSoftwareName: softwareName,
      clientSoftwareVersion: softwareVersion,
      clusterId: null,
      nodeId: -1 as const,
    };
    let response = await this.#sendRequest(apis.ApiVersions, 3, request, timeoutMs);
    // A broker that does not support this version responds in the v0 format.
    if (response.errorCode === ErrorCode.UNSUPPORTED_VERSION) {
      this.versions = noVersions;
      response = await this.#sendRequest(apis.ApiVersions, 0, request, timeoutMs);
    }
    if (response.errorCode !== ErrorCode.NONE) {
      throw new KafkaError(response.errorCode, `ApiVersions at ${this.address}`);
    }
    this.versions = versionsOf(response);
  }

  #receive(chunk: Uint8Array): void {
    this.receivedAt = activeNow();
    if (!this.#input.isInFrame) this.#responseStartedAt = this.receivedAt;
    this.#input.push(chunk);
    for (;;) {
      const frame = this.#input.next();
      if (frame === null) return;
      if (frame === "invalid" || frame === "http") {
        this.#fail(new NotKafkaError(this.address, frame === "http"));
        return;
      }
      if (frame === "tls") {
        this.#fail(new TlsMismatchError(this.address, "only-tls"));
        return;
      }
      this.#handleResponse(frame);
    }
  }

  #handleResponse(frame: Uint8Array): void {
    const pending = this.#pending.shift();
    if (pending === undefined) {
      this.#fail(new UnreachableError(this.address, "sent an unexpected response"));
      return;
    }
    this.roundTripMs = Math.min(this.roundTripMs, this.receivedAt - pending.sentAt);
    if (isFetch(pending.api.key))
      this.lastFetch = { bytes: frame.length, ms: this.receivedAt - this.#responseStartedAt };
    this.#responseStartedAt = this.receivedAt;
    this.#slotWaiters.shift()?.();
    this.#mayNeedLogin = pending.api === apis.ApiVersions && this.#options.sasl === undefined;
    this.#isNew &&= loginApis.includes(pending.api);
    let version = pending.version;
    // Only this response can have a different version than its request; see #negotiate.
    if (pending.api === apis.ApiVersions && frame[5] === ErrorCode.UNSUPPORTED_VERSION) version = 0;
    const header = decodeResponseHeader(pending.api, version, frame, 0, frame.length);
    if (header instanceof DecodeRejection || header.correlationId !== pending.correlationId) {
      const error = new UnreachableError(this.address, "sent a response out of order");
      pending.fail(error);
      this.#fail(error);
      return;
    }
    pending.complete(frame, version, header.bodyStart);
  }

  #expire(): void {
    if (this.isOverdue) this.onOverdue();
    const first = this.#pending[0];
    if (first === undefined) return;
    if (this.#silentMs < first.timeoutMs) return;
    if (activeNow() < this.#throttledUntil + this.#options.requestTimeoutMs) return;
    this.onTimeout();
    this.#fail(new UnreachableError(this.address, `${first.api.name} request timed out`));
  }

  #fail(error: Error): void {
    if (this.#closeReason !== null) return;
    this.#closeReason = error;
    Connection.#watched.delete(this);
    if (Connection.#watched.size === 0) clearInterval(Connection.#sweep);
    this.#abortConnect?.(error);
    this.#socket?.destroy();
    for (const pending of this.#pending.splice(0)) pending.fail(error);
    for (const resume of this.#slotWaiters.splice(0)) resume();
    for (const resume of this.#drainWaiters.splice(0)) resume();
    for (const listener of this.closeListeners) listener();
  }
}

/** Looks the host up anew each time, because a restarted pod has a new IP address. */
function openSocket(
  { host, port }: { readonly host: string; readonly port: number },
  tls: ConnectionOptions["tls"],
): Socket {
  if (tls === false) return connect({ host, port });
  const { serverName, ...options } = tls === true ? {} : tls;
  // The TLS extension takes only names (RFC 6066, 3).
  const servername = serverName ?? (isIP(host) === 0 ? host : undefined);
  const given = options as TlsConnectOptions; // proof: node:tls takes any Uint8Array as PEM
  try {
    // As in a Java trust store, an intermediate CA in `ca` needs no root.
    const allowPartialTrustChain = given.ca !== undefined;
    return connectTls({ servername, allowPartialTrustChain, ...given, host, port });
  } catch (cause) {
    throw new UsageError(`the tls option is invalid: ${textOf(cause, "message")}`, { cause });
  }
}

/** Under Jest, an error from Node's own modules is not an instance of the global `Error`. */
function textOf(error: unknown, name: "message" | "code"): string {
  const value = fieldOf(error, name);
  return typeof value === "string" ? value : "";
}

/** A plaintext listener closes the connection on a ClientHello, or responds with non-TLS bytes. */
const noTls = /^ECONNRESET$|WRONG_VERSION_NUMBER/;
/** The certificate does not chain to a trusted CA, has expired, or is for another name. */
const notTrusted = /SELF_SIGNED|ISSUER|VERIFY_LEAF|UNTRUSTED|CERT_/;

function connectFailure(address: string, thrown: unknown, usesTls: boolean): UnreachableError {
  // A name with several addresses has an error for each.
  const error: unknown = thrown instanceof AggregateError ? thrown.errors[0] : thrown;
  const message = textOf(error, "message") || String(error);
  const code = textOf(error, "code");
  if (code === "ECONNREFUSED") return new UnreachableError(address, "connection refused");
  if (code === "ENOTFOUND") return new UnreachableError(address, "unknown host");
  if (usesTls && (noTls.test(code) || noTls.test(message)))
    return new TlsMismatchError(address, "no-tls");
  if (notTrusted.test(code)) return new TlsMismatchError(address, "not-trusted", message);
  return new UnreachableError(address, message);
}

/** Parses `host[:port]`, with an IPv6 host in brackets and 9092 as default. Null if invalid. */
export function parseAddress(
  address: string,
): { readonly host: string; readonly port: number } | null {
  const match = /^(\[[0-9a-fA-F:.]+\]|[^\s:[\]]+)(?::([0-9]{1,5}))?$/.exec(address);
  const port = Number(match?.[2] ?? 9092);
  if (match === null || port < 1 || port > 65_535) return null;
  return { host: (match[1] ?? "").replace(/^\[(.*)\]$/, "$1"), port };
}
