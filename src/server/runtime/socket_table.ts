// Bun's HTTP server has no connection events and no connection limit. So this finds the connections of
// the HTTP and gRPC listeners by scanning the process's descriptors, learns their owners from their
// requests, and enters them in the connection table. If a burst has taken the last descriptors, the
// listeners pause until a scan has closed the excess. On platforms other than Linux it finds nothing.
//
// A proxy sends the calls of many users over one HTTP/2 connection. So the state of one user does not
// close a connection on which another user has an open call (ADR 79).
//
// A request shows only the local port and the client's address and port, which form an entry's key. A
// client can repeat a key, and even get the same descriptor, so the kernel's cookie identifies a socket.

import { unmapAddress } from "../../base/address.ts";
import type { ConnectionTable, TableConnection } from "../admission/connection_table.ts";
import { acceptGate } from "./accept_gate.ts";
import { hasFreeDescriptors } from "./descriptor.ts";
import { TcpSockets } from "./tcp_sockets.ts";

const scanIntervalMs = 1000;
const descriptorsPerTick = 1024;
/** With fewer free descriptors, the listeners pause. */
const freeDescriptorsMin = 4;
/** In the first, Bun closes the connections that were reset. Then the node has the descriptors. */
const pauseTicksAfterScan = 3;
/** A scan starts early once this many descriptors have been opened since the last one. */
const burstCount = 32;
/** The default of net.core.somaxconn. It outlasts a burst of connections during a long turn. */
const backlogCount = 4096;

interface Port {
  /** The IP addresses on which a Kafka or peer listener has the same port. */
  readonly otherHosts?: readonly string[];
  readonly requiresLogin: boolean;
  readonly requiresCertificate: boolean;
  readonly connectionBytes: number;
}

interface SocketHost {
  readonly connectionTable: ConnectionTable;
  countRejection(
    reason: string,
    peer: string,
    details: Readonly<Record<"owner" | "remedy", string | undefined>>,
  ): void;
}

interface Login {
  readonly owner: string;
  readonly identity: { isValid(): boolean };
}

export interface ClientSocket {
  readonly address: string;
  /** Null until the client has the trusted certificate or login that it needs. */
  readonly owner: string | null;
  /** Requests that Bun had already read still arrive after `close`. */
  readonly isClosed: boolean;
  /** The requests and streams that are in progress. Each adds and removes itself. */
  readonly calls: Set<Login>;
  readonly close: (reason: string) => void;
}

interface Entry extends ClientSocket, TableConnection {
  readonly key: string;
  readonly port: Port;
  owner: string | null;
  /** Of the last request that logged in. */
  identity: Login["identity"] | null;
  loginTimeoutReason: string;
  /** -1 until a scan has found the connection. */
  descriptor: number;
  /** Of the socket that the scan found. */
  cookie: number;
  /** The number of the scan that was running or had last run when the entry was created. */
  readonly scan: number;
  isClosed: boolean;
  readonly close: TableConnection["close"];
}

export class SocketTable {
  readonly #host: SocketHost;
  #system: TcpSockets | null = null;
  readonly #ports = new Map<number, Port>();
  readonly #byKey = new Map<string, Entry>();
  readonly #byDescriptor = new Map<number, Entry>();
  #scan = 0;
  #scanAt = 0;
  /** The running scan has yet to visit [cursor, end). */
  #cursor = 0;
  #end = 0;
  /** Descriptors are allocated lowest first, so a burst of connections opens the last of these. */
  #unused: number[] = [];
  /** Set while the listeners are paused for a lack of descriptors. */
  #resume: (() => void) | null = null;
  /** Counts down from the end of the scan, to `#resume`. */
  #pauseTicks = 0;

  constructor(host: SocketHost) {
    this.#host = host;
  }

  watch(localPort: number, port: Port): void {
    this.#system ??= TcpSockets.open();
    this.#ports.set(localPort, port);
    this.findListeners();
  }

  /** Call when a watched port has been bound again. */
  findListeners(): void {
    const system = this.#system;
    if (system === null) return;
    const listeners = system.listenersOn([...this.#ports.keys()]);
    for (const { descriptor } of listeners) system.setBacklog(descriptor, backlogCount);
    acceptGate.watch(listeners);
  }

  /** Records a request. `login` is null if it has not logged in. */
  identify(
    localPort: number,
    peer: { readonly address: string; readonly port: number } | null,
    login: Login | null,
  ): ClientSocket | null {
    const port = this.#ports.get(localPort);
    if (peer === null || port === undefined || this.#system === null) return null;
    const address = unmapAddress(peer.address);
    const key = `${localPort} ${address} ${peer.port}`;
    const known = this.#byKey.get(key);
    // A closed entry remains until a scan, to reject the requests that Bun had already read.
    if (known?.isClosed === false && this.#hasLostSocket(known)) this.#remove(known);
    const entry = this.#entryOf(key, address, port);
    entry.loginTimeoutReason = "idle";
    this.#host.connectionTable.restartLoginDeadline(entry);
    // Bun reports no TLS handshake, so only a request shows that the client's certificate is trusted.
    if (!port.requiresLogin && entry.owner === null) this.#setOwner(entry, address);
    if (login !== null) this.logIn(entry, login);
    return entry;
  }

  /** Records the login of a request for which `identify` has returned this socket. */
  logIn(socket: ClientSocket, { identity, owner }: Login): void {
    const entry = socket as Entry; // proof: `identify` returns only entries
    // After a reset, the entry may have left the table, and its key may belong to a new connection.
    if (this.#byKey.get(entry.key) !== entry) return;
    entry.identity = identity;
    // A move to an owner without room would close the connection.
    if (entry.calls.size === 0) this.#setOwner(entry, owner);
  }

  #setOwner(entry: Entry, owner: string): void {
    if (owner === entry.owner) return;
    entry.owner = owner;
    if (entry.descriptor >= 0 && !entry.isClosed) this.#host.connectionTable.admit(entry, owner);
  }

  /** Starts the next scan without waiting for its interval. */
  scanSoon(): void {
    this.#scanAt = 0;
  }

  /** Continues the scan. Returns true while it needs frequent ticks. */
  tick(now: number): boolean {
    if (this.#system === null) return false;
    if (this.#resume === null && !hasFreeDescriptors(freeDescriptorsMin)) {
      this.#resume = acceptGate.pause();
      this.#pauseTicks = pauseTicksAfterScan;
      this.#cursor = this.#end;
      this.scanSoon();
    } else if (this.#resume !== null && this.#cursor >= this.#end) {
      this.#pauseTicks -= 1;
      if (this.#pauseTicks > 0) return true;
      this.#resume();
      this.#resume = null;
      return true;
    }
    return this.#continueScan(this.#system, now) || this.#resume !== null;
  }

  #continueScan(system: TcpSockets, now: number): boolean {
    const isBurst = system.isOpen(this.#unused[burstCount - 1] ?? -1);
    if (this.#cursor >= this.#end) {
      if (now < this.#scanAt && !isBurst) return false;
      this.#scan += 1;
      this.#scanAt = now + scanIntervalMs;
      this.#cursor = 0;
      this.#end = system.tableSize();
      this.#unused = [];
    }
    const end = Math.min(this.#end, this.#cursor + descriptorsPerTick);
    for (; this.#cursor < end; this.#cursor += 1) this.#visit(system, this.#cursor);
    if (end < this.#end) return true;
    for (let next = end; this.#unused.length < burstCount; next += 1) this.#unused.push(next);
    for (const entry of this.#byKey.values())
      if (entry.descriptor < 0 && entry.scan < this.#scan) this.#byKey.delete(entry.key);
    return isBurst;
  }

  #visit(system: TcpSockets, descriptor: number): void {
    const localPort = system.localPortOf(descriptor);
    if (localPort === 0 && this.#unused.length < burstCount && !system.isOpen(descriptor))
      this.#unused.push(descriptor);
    const port = this.#ports.get(localPort);
    const isOther = port?.otherHosts?.some((host) => host === system.localAddressOf(descriptor));
    const peer = port === undefined || isOther ? null : system.peerOf(descriptor);
    const address = unmapAddress(peer?.address ?? "");
    const key = peer === null ? "" : `${localPort} ${address} ${peer.port}`;
    const previous = this.#byDescriptor.get(descriptor);
    if (previous !== undefined && (previous.key !== key || this.#hasLostSocket(previous)))
      this.#remove(previous);
    if (port === undefined || peer === null) return;
    const known = this.#byKey.get(key);
    if (known !== undefined && known.descriptor >= 0 && known.descriptor !== descriptor) {
      if (this.#hasDescriptor(known)) {
        // The two have different local addresses, which a request does not show.
        known.close("two connections from one port");
        return system.reset(descriptor);
      }
      this.#remove(known);
    }
    const entry = this.#entryOf(key, address, port);
    if (entry.descriptor < 0) {
      this.#byDescriptor.set(descriptor, entry);
      entry.descriptor = descriptor;
      entry.cookie = system.cookieOf(descriptor);
      if (!entry.isClosed) this.#host.connectionTable.admit(entry, entry.owner);
    }
    if (entry.isClosed) system.reset(descriptor);
  }

  #entryOf(key: string, address: string, port: Port): Entry {
    const known = this.#byKey.get(key);
    if (known !== undefined) return known;
    const entry: Entry = {
      key,
      address,
      peer: address,
      port,
      connectionBytes: port.connectionBytes,
      owner: port.requiresLogin || port.requiresCertificate ? null : address,
      identity: null,
      calls: new Set(),
      get isRevoked() {
        if (entry.identity?.isValid() !== false) return false;
        return !entry.calls.values().some(({ identity }) => identity.isValid());
      },
      loginTimeoutReason: "login timed out",
      descriptor: -1,
      cookie: 0,
      scan: this.#scan,
      isClosed: false,
      close: (reason, remedy) => this.#close(entry, reason, remedy),
    };
    this.#byKey.set(key, entry);
    return entry;
  }

  /** Whether Bun has closed the socket that a scan found. Its descriptor may have been reused. */
  #hasLostSocket({ descriptor, cookie }: Entry): boolean {
    return descriptor >= 0 && this.#system?.cookieOf(descriptor) !== cookie;
  }

  /** Whether the connection is still open. It may have ended since the last scan. */
  #hasDescriptor(entry: Entry): boolean {
    if (this.#hasLostSocket(entry)) return false;
    const { descriptor, key } = entry;
    const localPort = this.#system?.localPortOf(descriptor) ?? 0;
    const peer = localPort === 0 ? null : (this.#system?.peerOf(descriptor) ?? null);
    return peer !== null && key === `${localPort} ${unmapAddress(peer.address)} ${peer.port}`;
  }

  #close(entry: Entry, reason: string, remedy?: string): void {
    if (entry.isClosed) return;
    entry.isClosed = true;
    this.#host.connectionTable.remove(entry);
    this.#host.countRejection(reason, entry.address, { owner: entry.owner ?? undefined, remedy });
    if (entry.descriptor < 0) this.scanSoon();
    else if (this.#hasDescriptor(entry)) this.#system?.reset(entry.descriptor);
  }

  #remove(entry: Entry): void {
    entry.isClosed = true;
    this.#host.connectionTable.remove(entry);
    this.#byDescriptor.delete(entry.descriptor);
    this.#byKey.delete(entry.key);
  }
}
