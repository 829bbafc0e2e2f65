// The connections of the HTTP and gRPC listeners. Bun's HTTP server has no connection events and no
// connection limit, so this table finds the connections by scanning the process's descriptors, and
// learns their owners from their requests. They then get the same slots and login deadline as Kafka
// connections. If a burst has taken the last descriptors, the listeners pause until a scan has closed
// the excess. On platforms other than Linux the table stays empty.
//
// A request shows only the local port and the client's address and port, which form an entry's key. A
// client can repeat a key, and even get the same descriptor, so the kernel's cookie identifies a socket.

import { unmapAddress } from "../../base/address.ts";
import type { Claim } from "../../limits/budget.ts";
import { receiveTimeoutMs } from "../../limits/limits.ts";
import { TcpSockets } from "../../storage/storage.ts";
import { acceptGate } from "../runtime/accept_gate.ts";
import { hasFreeDescriptors } from "../runtime/fd_limit.ts";
import { chargeHandshake, releaseHandshake } from "../sockets/handshake_memory.ts";
import type { Identity } from "../access/auth/identity.ts";
import type { ConnectionSlots } from "./connection_slots.ts";

const scanIntervalMs = 1000;
const descriptorsPerTick = 1024;
/** With fewer free descriptors, the listeners pause. */
const freeDescriptorsMin = 4;
/** In the first, Bun closes the connections that were reset. Then the node has the descriptors. */
const pauseTicksAfterScan = 3;
/** A scan starts early once this many descriptors have been opened since the last one. */
const burstCount = 32;
/** Bytes of small responses that a connection may have unread without being charged for them. */
const unacknowledgedBytesMax = 16 * 1024;
/**
 * In one turn, Bun reads all that has arrived on every socket, and buffers parts of messages without
 * a callback. A client with many connections therefore gets small receive buffers.
 */
const crowdedReceiveBytes = 32 * 1024;
/** The kernel also fills the last packet that it has started, of up to 64 KiB. */
const unsentBytesMax = 16 * 1024;
/** Bun closes an HTTP/2 connection once it has buffered this much of its own frames. */
const controlFrameBytesMax = 1024 * 1024;
/**
 * If a head spans two reads, Bun copies up to 16 KiB of it and of the body into a buffer that grows by
 * doubling, and keeps that until the connection ends. Only the bytes that it has read hint at this.
 */
const headBuffer = { bytesMax: 24 * 1024, perReadByte: 1.5 } as const;
/** The default of net.core.somaxconn. It outlasts a burst of connections during a long turn. */
const backlogCount = 4096;

interface Port {
  /** The IP addresses on which a Kafka or peer listener has the same port. */
  readonly otherHosts?: readonly string[];
  readonly requiresLogin: boolean;
  readonly requiresCertificate: boolean;
  /** Whether Bun's HTTP server accepts HTTP/2 on it. */
  readonly hasHttp2: boolean;
  readonly connectionBytes: number;
}

interface SocketHost {
  readonly slots: ConnectionSlots;
  now(): number;
  countRejection(reason: string, peer: string): void;
}

interface Login {
  readonly owner: string;
  readonly identity: Identity;
}

export interface ClientSocket {
  readonly address: string;
  /** Null until the client has the trusted certificate or login that it needs, and after a login has ended. */
  readonly owner: string | null;
  /** Identifies the Authorization header that set `owner`. A proxy sends those of many users. */
  credentialsHash: number;
  /** Requests that Bun had already read still arrive after `close`. */
  readonly isClosed: boolean;
  /** Called in each scan with the bytes that Bun has read since the connection opened. */
  onScan: ((readBytes: number) => void) | null;
  /** Called when the connection has been closed, or a scan has found that it has ended. */
  onEnd: (() => void) | null;
  /**
   * Returns false if the client has not received the earlier responses, so that this one must be
   * charged. Otherwise it records the response.
   */
  admitResponse(bytes: number): boolean;
  /**
   * Records what Bun buffers whether or not the client reads: headers, which have no flow control in
   * HTTP/2, and admitted bodies. They are charged while the connection is backlogged.
   */
  addOutput(bytesMax: number): void;
  readonly close: (reason: string) => void;
}

interface Entry extends ClientSocket {
  readonly key: string;
  readonly port: Port;
  owner: string | null;
  /** Of the last request that logged in. */
  identity: Identity | null;
  /** Until the first request of a mutual TLS connection, because Bun reports no HTTP handshake. */
  isUntrusted: boolean;
  /** What Bun had read when the connection was first both trusted and found, and the charge for it. */
  handshakeBytes: number;
  chain: Claim | null;
  /** -1 until a scan has found the connection. */
  descriptor: number;
  /** Of the socket that the scan found. */
  cookie: number;
  /** When it was found or last sent a request, in monotonic ms. */
  lastActive: number;
  /** The number of the scan that was running or had last run when the entry was created. */
  readonly scan: number;
  /** What the client will have acknowledged once it has the admitted responses, at least. */
  expectedBytes: number;
  acknowledgedBytes: number;
  /** The range of the connection's bytes that may be unsent, by `addOutput`'s estimates. */
  outputStart: number;
  outputEnd: number;
  output: Claim | null;
  /** What Bun had read at the last scan that found no backlog, and the charge for the input since. */
  answeredBytes: number;
  controlFrames: Claim | null;
  /** Only before a login. After it, ordinary connections have read as much as those with a buffer. */
  head: Claim | null;
  isClosed: boolean;
  release: (() => void) | null;
}

export class SocketTable {
  readonly #host: SocketHost;
  #system: TcpSockets | null = null;
  /** Separate from `#system`, which starts the scans. */
  #options: TcpSockets | null = null;
  readonly #ports = new Map<number, Port>();
  readonly #byKey = new Map<string, Entry>();
  readonly #byDescriptor = new Map<number, Entry>();
  #scan = 0;
  #scanAt = 0;
  /** The running scan has yet to visit [cursor, end). */
  #cursor = 0;
  #end = 0;
  /** An eviction within a scan can check the memory, and so request another scan. */
  #isVisiting = false;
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

  /**
   * Call when a watched port has been bound again. All its connections inherit the limit on unsent data,
   * because Bun can fill a send buffer and close the descriptor before a scan finds it. The kernel then
   * keeps the data for minutes. A reset on close would truncate responses with `Connection: close`.
   */
  findListeners(): void {
    const system = this.#system;
    if (system === null) return;
    acceptGate.shared.withLock(() => {
      const listeners = system.listenersOn([...this.#ports.keys()]);
      for (const { descriptor } of listeners) {
        system.limitUnsent(descriptor, unsentBytesMax);
        system.setBacklog(descriptor, backlogCount);
      }
      acceptGate.watch(listeners);
    });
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
    entry.lastActive = this.#host.now();
    if (entry.isUntrusted) {
      releaseHandshake(entry);
      entry.isUntrusted = false;
      this.#chargeChain(entry);
      if (!port.requiresLogin) this.#setOwner(entry, address);
    }
    if (login === null) return entry;
    entry.identity = login.identity;
    this.#setOwner(entry, login.owner);
    return entry;
  }

  #setOwner(entry: Entry, owner: string): void {
    if (owner === entry.owner) return;
    entry.owner = owner;
    if (entry.descriptor >= 0 && !entry.isClosed) this.#admit(entry);
  }

  /**
   * Call for each admitted Kafka connection. No pool is charged for what the kernel has
   * accepted, so unread responses beyond a few connections must stay in the node. `owner` is null
   * before a login.
   */
  limitUnsent(descriptor: number, owner: string | null): void {
    if (descriptor < 0 || owner === null || !this.#host.slots.hasManySendBuffers(owner)) return;
    this.#options ??= TcpSockets.open();
    this.#options?.limitUnsent(descriptor, unsentBytesMax);
  }

  /** For a Kafka connection. While it is on, the kernel keeps no data once the descriptor is closed. */
  setResetOnClose(descriptor: number, isOn: boolean): void {
    if (descriptor < 0) return;
    this.#options ??= TcpSockets.open();
    this.#options?.setResetOnClose(descriptor, isOn);
  }

  /** Closes the connections of the same owner, or else of the same address without a login, unread. */
  closeAllLike({ owner, address }: ClientSocket, reason: string): void {
    this.scanNow(this.#host.now());
    for (const entry of this.#byKey.values())
      if (entry.owner === owner && (owner !== null || entry.address === address))
        entry.close(reason);
  }

  /** Starts the next scan without waiting for its interval. */
  scanSoon(): void {
    this.#scanAt = 0;
  }

  /** Completes a whole scan, because a single turn can read more than the memory that is left. */
  scanNow(now: number): void {
    if (this.#isVisiting || this.#system === null) return;
    this.#restartScan();
    do this.#continueScan(this.#system, now);
    while (this.#cursor < this.#end);
  }

  #restartScan(): void {
    this.#cursor = this.#end;
    this.scanSoon();
  }

  /** Continues the scan. Returns true while it needs frequent ticks. */
  tick(now: number): boolean {
    if (this.#system === null) return false;
    if (this.#resume === null && !hasFreeDescriptors(freeDescriptorsMin)) {
      this.#resume = acceptGate.pause();
      this.#pauseTicks = pauseTicksAfterScan;
      this.#restartScan();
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
    this.#isVisiting = true;
    for (; this.#cursor < end; this.#cursor += 1) this.#visit(system, this.#cursor, now);
    this.#isVisiting = false;
    if (end < this.#end) return true;
    for (let next = end; this.#unused.length < burstCount; next += 1) this.#unused.push(next);
    for (const entry of this.#byKey.values())
      if (entry.descriptor < 0 && entry.scan < this.#scan) this.#forget(entry);
    return isBurst;
  }

  #visit(system: TcpSockets, descriptor: number, now: number): void {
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
      if (!entry.isClosed) this.#admit(entry);
      if (!entry.isClosed && entry.isUntrusted) this.#chargeHandshake(entry);
    }
    if (!entry.isClosed && entry.identity?.isValid() === false) {
      // It must not keep the share of a user that has been created again.
      [entry.owner, entry.identity, entry.lastActive] = [null, null, now];
      this.#admit(entry);
    }
    if (entry.isClosed) system.reset(descriptor);
    else if (entry.owner === null && now - entry.lastActive > receiveTimeoutMs)
      entry.close("login timed out");
    else entry.onScan?.(system.readByteCountOf(descriptor));
    if (!entry.isClosed && entry.owner === null) this.#chargeHead(system, entry);
    // A WebSocket, which has `onScan`, charges its own output.
    if (port.hasHttp2 && !entry.isClosed && entry.onScan === null)
      this.#chargeControlFrames(system, entry);
    else releaseControlFrames(entry);
    if (entry.output !== null) this.#addOutput(entry, 0);
  }

  #chargeHead(system: TcpSockets, entry: Entry): void {
    const { descriptor, port, address, close } = entry;
    if (port.connectionBytes >= headBuffer.bytesMax) return;
    const estimate = Math.ceil(headBuffer.perReadByte * system.readByteCountOf(descriptor));
    const bytes = Math.min(estimate, headBuffer.bytesMax) - port.connectionBytes;
    if (bytes <= 0) return;
    entry.head ??= this.#host.slots.claimHead(address, close);
    entry.head.resize(bytes);
  }

  /** Bun acknowledges each PING and SETTINGS frame without a callback, whether or not the client reads. */
  #chargeControlFrames(system: TcpSockets, entry: Entry): void {
    const { descriptor, owner, address, close } = entry;
    const readBytes = system.readByteCountOf(descriptor);
    const bytes = Math.min(readBytes - entry.answeredBytes, controlFrameBytesMax);
    if (bytes > 0 && !system.isBacklogged(descriptor)) entry.answeredBytes = readBytes;
    if (readBytes - entry.answeredBytes <= unacknowledgedBytesMax)
      return releaseControlFrames(entry);
    entry.controlFrames ??= this.#host.slots.claimOutput(owner, address, close);
    entry.controlFrames.resize(bytes);
  }

  #entryOf(key: string, address: string, port: Port): Entry {
    const known = this.#byKey.get(key);
    if (known !== undefined) return known;
    const entry: Entry = {
      key,
      address,
      port,
      owner: port.requiresLogin || port.requiresCertificate ? null : address,
      identity: null,
      credentialsHash: 0,
      isUntrusted: port.requiresCertificate,
      handshakeBytes: 0,
      chain: null,
      descriptor: -1,
      cookie: 0,
      lastActive: this.#host.now(),
      scan: this.#scan,
      expectedBytes: 0,
      acknowledgedBytes: 0,
      admitResponse: (bytes) => this.#admitResponse(entry, bytes),
      outputStart: 0,
      outputEnd: 0,
      output: null,
      answeredBytes: 0,
      controlFrames: null,
      head: null,
      addOutput: (bytes) => this.#addOutput(entry, bytes),
      isClosed: false,
      release: null,
      onScan: null,
      onEnd: null,
      close: (reason) => this.#close(entry, reason),
    };
    this.#byKey.set(key, entry);
    return entry;
  }

  #admitResponse(entry: Entry, bytes: number): boolean {
    const isBehind = () => entry.expectedBytes - entry.acknowledgedBytes > unacknowledgedBytesMax;
    if (isBehind() && entry.descriptor >= 0 && this.#system !== null) {
      entry.acknowledgedBytes = this.#system.byteCountOf(entry.descriptor, "acknowledged");
      entry.expectedBytes = Math.max(entry.expectedBytes, entry.acknowledgedBytes);
    }
    if (entry.descriptor < 0 && isBehind()) this.scanSoon();
    if (isBehind()) return false;
    entry.expectedBytes += bytes;
    return true;
  }

  #addOutput(entry: Entry, bytes: number): void {
    const { descriptor, owner, address, close } = entry;
    entry.outputEnd += bytes;
    if (entry.isClosed || entry.outputEnd - entry.outputStart <= unacknowledgedBytesMax) return;
    if (descriptor < 0 || this.#system === null) return this.scanSoon();
    const isBacklogged = this.#system.isBacklogged(descriptor);
    entry.outputStart = this.#system.byteCountOf(descriptor, "acknowledged");
    entry.outputEnd = Math.max(entry.outputStart, isBacklogged ? entry.outputEnd : 0);
    const unsentBytes = entry.outputEnd - entry.outputStart;
    if (unsentBytes <= unacknowledgedBytesMax) return releaseOutput(entry);
    entry.output ??= this.#host.slots.claimOutput(owner, address, close);
    entry.output.resize(unsentBytes);
  }

  #admit(entry: Entry): void {
    const { owner, address, port, close } = entry;
    const { slots } = this.#host;
    // The next response charges the new owner.
    releaseBuffers(entry);
    entry.release?.();
    entry.release =
      owner === null
        ? slots.admitBeforeLogin(address, port.connectionBytes, close)
        : slots.admit(owner, port.connectionBytes, close);
    if (entry.release === null) return close("too many connections");
    this.#chargeChain(entry);
    // The connection may be older than the limit of its listener.
    this.#system?.limitUnsent(entry.descriptor, unsentBytesMax);
    if (slots.isCrowded(owner, address))
      this.#system?.setReceiveBuffer(entry.descriptor, crowdedReceiveBytes);
  }

  #chargeChain(entry: Entry): void {
    const { descriptor, port, owner, address, close } = entry;
    if (!port.requiresCertificate || entry.isUntrusted || entry.isClosed || descriptor < 0) return;
    entry.handshakeBytes ||= this.#system?.readByteCountOf(descriptor) ?? 0;
    entry.chain?.resize(0);
    entry.chain = this.#host.slots.claimChain(owner ?? address, entry.handshakeBytes, close);
  }

  #chargeHandshake(entry: Entry): void {
    const claim = this.#host.slots.claimHandshake(entry.address, (reason) => {
      entry.close(reason);
      // The client's next connections reuse these descriptors, so they do not look like a burst.
      this.scanSoon();
    });
    const descriptor = (): number => (this.#hasDescriptor(entry) ? entry.descriptor : -1);
    chargeHandshake(entry, { claim, descriptor });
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

  #close(entry: Entry, reason: string): void {
    if (entry.isClosed) return;
    entry.isClosed = true;
    entry.release?.();
    entry.chain?.resize(0);
    releaseBuffers(entry);
    entry.onEnd?.();
    this.#host.countRejection(reason, entry.address);
    if (entry.descriptor < 0) this.scanSoon();
    else if (this.#hasDescriptor(entry)) this.#system?.reset(entry.descriptor);
  }

  #remove(entry: Entry): void {
    entry.isClosed = true;
    entry.release?.();
    entry.chain?.resize(0);
    releaseBuffers(entry);
    this.#byDescriptor.delete(entry.descriptor);
    this.#forget(entry);
  }

  #forget(entry: Entry): void {
    this.#byKey.delete(entry.key);
    entry.onEnd?.();
  }
}

function releaseBuffers(entry: Entry): void {
  releaseOutput(entry);
  releaseControlFrames(entry);
  entry.head?.resize(0);
  entry.head = null;
}

function releaseOutput(entry: Entry): void {
  entry.output?.resize(0);
  entry.output = null;
}

function releaseControlFrames(entry: Entry): void {
  entry.controlFrames?.resize(0);
  entry.controlFrames = null;
}
