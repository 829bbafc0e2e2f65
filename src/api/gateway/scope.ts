// What one HTTP or RPC request may use, and for how long: its memory, its time on the data thread, and
// its permissions. Two rules hold for all code that waits:
// - The listener ends the scope, which returns its memory and stops its readers.
// - `nextSlice` checks the login and the ACLs again, and so do every response to a read and every page
//   of a stream.

import { unmapAddress } from "../../base/address.ts";
import {
  type AclOperation,
  type Action,
  clusterResource,
  Denial,
  type GuardedType,
} from "../../contracts/access/acls.ts";
import type { Caller } from "../../contracts/host/node_contract.ts";
import type { Holding, Reservation } from "../../limits/budget.ts";
import {
  gatewayRequestBytes,
  readBytesMin,
  receiveTimeoutMs,
  smallRequestBytesMax,
} from "../../limits/limits.ts";
import { ownerOf } from "../../limits/memory_plan.ts";
import { anonymousIdentity, type Identity } from "../../server/access/auth/identity.ts";
import { traceparentLength } from "../../server/observability/tracing/trace_frame.ts";
import { hasHeadroom } from "../../server/process/reservations.ts";
import type { ApiRequest } from "../../server/requests/request.ts";
import type { ClientSocket } from "../../server/runtime/socket_table.ts";
import { memoryOfBody } from "./bodies.ts";
import type { Gateway, Stream } from "./gateway.ts";
import { exceedsMemory, loginEnded, noMemory, throwIfDenied } from "./problems.ts";
import { SessionThrottle } from "./session_throttle.ts";

type ResourceType = GuardedType | "Subject";

/** Holds fetched records until it is stopped. */
interface Reader {
  stop(): void;
}

export const unreadResponseReason = "response not read while memory is short";

export class RequestScope {
  readonly gateway: Gateway;
  caller: ApiRequest["caller"];
  readonly throttle: SessionThrottle;
  readonly identity: Identity;
  /** What the session holds is charged to its principal, or to its address. */
  readonly owner: string;
  /** The connection of the request, if the socket table knows it. See `attach`. */
  socket: ClientSocket | null = null;
  /** The memory of the request's headers and of its listener's objects. The listener sets it. */
  headBytes = 0;
  /**
   * Whether the response reports a change. It is then sent even if the caller has lost its permission
   * meanwhile, because a client that misses the result would repeat the change.
   */
  reportsChange = false;
  /** The request's charge is one of these two: a holding if it had room at once. */
  #reservation: Reservation | null = null;
  readonly #charge: Holding;
  /** See `retain`. */
  readonly #retained: Holding;
  #isReleased = false;
  #inFlightCount = 0;
  /** The operations that this request relies on. `checkAccess` checks them again. */
  readonly #grants = new Map<string, readonly [AclOperation, ResourceType, string]>();
  /** The version of the ACLs that allows all of those, or -1. A request can wait once for each. */
  #grantedVersion = -1;
  /** A stream outlasts its handler, and ends the scope when it closes. */
  #isStreaming = false;
  #readers: Set<Reader> | null = null;

  /**
   * `identity` is the caller's login. The node's own sessions have none. `owner` replaces the caller as
   * the one that this node charges.
   */
  constructor(
    gateway: Gateway,
    { principal, clientAddress }: Caller,
    identity = anonymousIdentity,
    owner?: string,
  ) {
    this.identity = identity;
    this.gateway = gateway;
    this.caller = { principal, clientAddress: unmapAddress(clientAddress), identity };
    this.throttle = new SessionThrottle(gateway.quotas, this.caller);
    this.owner = owner ?? ownerOf(this.caller);
    this.#charge = gateway.budgets.requests.hold(this.owner);
    this.#retained = gateway.budgets.requests.hold(this.owner);
  }

  /** Counts the request as an open call of its connection, until the scope ends. */
  attach(socket: ClientSocket | null): void {
    this.socket = socket;
    socket?.calls.add(this);
  }

  /**
   * Charges the request, with a body of at most `bodyBytes`, until `release`. It replaces an earlier
   * charge, and returns null unless it must wait for room. Rejects with `busy` if the client leaves, if the wait is too long, or if
   * there is no room for the `bufferedBytes` that Bun reads meanwhile.
   */
  admit(client: Pick<Request, "signal">, bodyBytes = 0, bufferedBytes = 0): Promise<void> | null {
    if (this.#isReleased) return null;
    const { requests } = this.gateway.budgets;
    const bytes = this.#memoryFor(bodyBytes);
    this.#uncharge();
    // A small request does not wait behind its owner's large bodies while it has room.
    const isNext = bodyBytes <= smallRequestBytesMax || requests.waitingCount === 0;
    if (!isNext || !requests.canCharge(this.owner, bytes))
      return this.#waitForRoom(client, bytes, bufferedBytes);
    this.#charge.resize(bytes);
    return null;
  }

  async #waitForRoom(client: Pick<Request, "signal">, bytes: number, bufferedBytes: number) {
    const { gateway, owner } = this;
    const { requests } = gateway.budgets;
    const waiting = gateway.readAhead.hold(owner);
    if (!gateway.tryReadAhead(owner, waiting, this.#memoryFor(0) + bufferedBytes))
      throw noMemory(owner);
    const signal = AbortSignal.any([client.signal, AbortSignal.timeout(receiveTimeoutMs)]);
    this.#reservation = await gateway.reserve(owner, bytes, signal);
    waiting.resize(0);
    if (!this.#reservation.isGranted) {
      if (!client.signal.aborted) requests.recordRejection(owner);
      throw noMemory(owner);
    }
    this.#freeIfIdle();
    this.checkAccess();
  }

  /**
   * Waits for the whole body of an admitted request, and for a time slice to parse it. Rejects with
   * `slow-body` if the body misses its deadline.
   */
  receive<T extends { readonly byteLength: number }>(arrival: Promise<T>): Promise<T> {
    const { bodies } = this.gateway;
    const { promise, resolve, reject } = Promise.withResolvers<T>();
    const fail = (error: unknown): void => {
      bodies.delete(pending);
      reject(error);
    };
    const pending = { since: this.gateway.now(), fail };
    bodies.add(pending);
    arrival.then((body) => {
      if (!bodies.delete(pending)) return;
      this.#settle(body.byteLength);
      this.inSlice(body.byteLength, () => resolve(body));
    }, fail);
    return promise;
  }

  /** A long poll must not keep the room for a body of unknown size. */
  #settle(bodyBytes: number): void {
    if (this.#isReleased || bodyBytes > smallRequestBytesMax) return;
    const bytes = this.#memoryFor(bodyBytes);
    if (this.#reservation?.isGranted === true) {
      if (!hasHeadroom(this.gateway.budgets.requests, this.owner, bytes)) return;
    } else if (bytes >= this.#charge.amount) return;
    this.#uncharge();
    this.#charge.resize(bytes);
  }

  /**
   * Waits until the request may use the data thread for work on `bytes`, and then checks its access
   * again. Null if it may continue now.
   */
  nextSlice(bytes = 0): Promise<void> | null {
    const slice = this.gateway.sliceFor(this.owner, bytes);
    return slice === null || this.reportsChange ? slice : this.checkAfter(slice);
  }

  /** Like `nextSlice`, with a callback and without the check. */
  inSlice(bytes: number, run: () => void): void {
    const slice = this.gateway.sliceFor(this.owner, bytes);
    if (slice === null) run();
    else void slice.then(run);
  }

  /** Waits for work that cannot check the request's access itself, such as that of another thread. */
  checkAfter<T>(work: Promise<T>): Promise<T> {
    return work.finally(() => this.checkAccess());
  }

  #memoryFor(bodyBytes: number): number {
    return gatewayRequestBytes + this.headBytes + memoryOfBody(bodyBytes);
  }

  #uncharge(): void {
    this.#reservation?.release();
    this.#charge.resize(0);
  }

  /**
   * Charges, until `release`, what a request builds that its size does not predict, such as a report.
   * Throws `busy` if the pool is exhausted, and `too-expensive` if the request alone exceeds it.
   */
  retain(bytes: number): void {
    if (this.#isReleased) return;
    const { requests } = this.gateway.budgets;
    const total = this.#retained.amount + bytes;
    if (total > requests.limit) throw exceedsMemory(requests.limit);
    const ownBytes = this.#charge.amount + this.#retained.amount;
    if (total > smallRequestBytesMax)
      this.gateway.checkHeadroom(requests, this.owner, bytes, ownBytes);
    this.#retained.resize(total);
  }

  /** Charges what `work` retains only until it ends. Nothing else may retain memory meanwhile. */
  async retainDuring<T>(work: () => Promise<T>): Promise<T> {
    const { amount } = this.#retained;
    try {
      return await work();
    } finally {
      if (!this.#isReleased) this.#retained.resize(amount);
    }
  }

  /**
   * A session that outlasts a request calls this at its start. The charge stays while requests to the
   * broker are in flight, which a route leaves behind with acks=none, or if one of several fails.
   */
  release(): void {
    this.#isReleased = true;
    if (!this.#isStreaming) this.#end();
    this.#freeIfIdle();
  }

  get isReleased(): boolean {
    return this.#isReleased;
  }

  /** The scope stops the reader at its end. The result undoes this, for a reader that has stopped. */
  adopt(reader: Reader): () => void {
    const readers = (this.#readers ??= new Set()).add(reader);
    return () => void readers.delete(reader);
  }

  #end(): void {
    this.socket?.calls.delete(this);
    for (const reader of this.#readers ?? []) reader.stop();
  }

  /**
   * Keeps the scope's readers until the result is called, which may happen more than once. Throws `busy`
   * unless the owner may open another stream.
   */
  openStream(stream: Stream): () => void {
    const { gateway, owner } = this;
    gateway.admitStream(owner);
    gateway.addStream(owner, stream);
    this.#isStreaming = true;
    return () => {
      gateway.removeStream(stream);
      this.#end();
    };
  }

  /** A call of the broker keeps the request charged, and a stopping node running, until `endCall`. */
  beginCall(): void {
    this.#inFlightCount += 1;
    this.gateway.callsInFlight += 1;
  }

  endCall(): void {
    this.#inFlightCount -= 1;
    this.gateway.callsInFlight -= 1;
    this.#freeIfIdle();
  }

  #freeIfIdle(): void {
    if (!this.#isReleased || this.#inFlightCount > 0) return;
    this.#uncharge();
    this.#retained.resize(0);
  }

  /**
   * See `Gateway.holdOutput`. A client that does not read also loses its connection, unless another
   * owner has a call on it.
   */
  holdOutput(onStall: (isConnectionKept: boolean) => void): Holding {
    return this.gateway.holdOutput(this.owner, () => {
      const { socket } = this;
      const isShared = socket?.calls.values().some(({ owner }) => owner !== this.owner) === true;
      onStall(isShared);
      if (!isShared) socket?.close(unreadResponseReason);
    });
  }

  /** How much one read should fetch or decode. Rendering it takes several times as much. */
  get readBytesMax(): number {
    const room = this.gateway.budgets.responses.roomFor(this.owner);
    return Math.max(readBytesMin, Math.floor(room / 16));
  }

  /** What the caller's quota and memory allow one fetch to request. */
  get fetchBytesMax(): number {
    return Math.min(this.throttle.fetchBytesMax, this.readBytesMax);
  }

  /** Throws `unauthenticated` if the token has expired or the user has been deleted. */
  checkLogin(): void {
    if (!this.identity.isValid()) throw loginEnded();
  }

  /** Like `checkLogin`, and also throws `forbidden` if an operation that was allowed no longer is. */
  checkAccess(): void {
    this.checkLogin();
    const { version } = this.gateway.authorizer;
    if (version === this.#grantedVersion) return;
    for (const grant of this.#grants.values())
      if (!this.isAllowed(...grant)) this.authorize(...grant);
    this.#grantedVersion = version;
  }

  /** For listings. `name` is omitted for the cluster. */
  isAllowed(operation: AclOperation, type: ResourceType, name = clusterResource): boolean {
    return this.gateway.authorizer.isAllowed(this.caller, ...actionOf(operation, type, name));
  }

  /** Like `isAllowed`, for a resource that the request goes on to use if it may. */
  tryAuthorize(operation: AclOperation, type: ResourceType, name: string): boolean {
    if (!this.isAllowed(operation, type, name)) return false;
    // A stream relies on its topic, while each of its pages has its own schemas.
    if (!this.#isReleased || type === "Topic")
      this.#grants.set(`${operation} ${type} ${name}`, [operation, type, name]);
    return true;
  }

  /**
   * Throws `forbidden`, and records it in the audit log, unless the operation is allowed. If the
   * caller did not supply `name`, pass a `shownName` so that the error does not reveal it.
   */
  authorize(
    operation: AclOperation,
    type: ResourceType,
    name = clusterResource,
    shownName = name,
  ): void {
    this.checkLogin();
    if (this.tryAuthorize(operation, type, name)) return;
    this.gateway.audit.record("authorization-denied", this.caller, {
      api: "HTTP",
      operation,
      resourceType: type,
      resourceName: name,
    });
    throwIfDenied(new Denial(this.caller.principal, actionOf(operation, type, shownName)));
  }

  /** Call before a long wait, so that the owner's other requests do not queue behind this one. */
  park(): void {
    this.#reservation?.park();
  }

  /** Makes the session's requests part of the client's trace, if it sent one. */
  continueTrace(request: { readonly headers: Headers }): this {
    // Bun builds `headers` on first access.
    const header = this.gateway.isTracing ? request.headers.get("traceparent") : null;
    if (header === null) return this;
    // A substring would keep the whole header alive.
    const traceparent = Buffer.from(header.slice(0, traceparentLength)).toString();
    this.caller = { ...this.caller, traceparent };
    return this;
  }
}

/** A schema subject has the ACLs of its topic: `orders-key` and `orders-value` those of `orders`. */
function actionOf(operation: AclOperation, type: ResourceType, name: string): Action {
  return type === "Subject"
    ? [operation, "Topic", name.replace(/-(key|value)$/, "")]
    : [operation, type, name];
}
