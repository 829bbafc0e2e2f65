// Bun does not expose the sockets of its HTTP server, so this inspects and closes them by descriptor.
// Linux only. The event loop still owns the sockets, and sees a reset as a disconnect.

import { dlopen } from "bun:ffi";
import { existsSync, readdirSync, readFileSync, readlinkSync } from "node:fs";
import { libcNames } from "../../storage/storage.ts";

const signatures = {
  getsockname: { args: ["i32", "buffer", "buffer"], returns: "i32" },
  getpeername: { args: ["i32", "buffer", "buffer"], returns: "i32" },
  getsockopt: { args: ["i32", "i32", "i32", "buffer", "buffer"], returns: "i32" },
  setsockopt: { args: ["i32", "i32", "i32", "buffer", "u32"], returns: "i32" },
  fcntl: { args: ["i32", "i32", "i32"], returns: "i32" },
  listen: { args: ["i32", "i32"], returns: "i32" },
  shutdown: { args: ["i32", "i32"], returns: "i32" },
  connect: { args: ["i32", "buffer", "u32"], returns: "i32" },
  getdtablesize: { args: [], returns: "i32" },
  epoll_ctl: { args: ["i32", "i32", "i32", "buffer"], returns: "i32" },
  inet_ntop: { args: ["i32", "buffer", "buffer", "u32"], returns: "ptr" },
} as const;

type Libc = ReturnType<typeof dlopen<typeof signatures>>["symbols"];

/** Source: sys/socket.h, fcntl.h, sys/epoll.h and linux/tcp.h. */
const ipv4 = 2;
const ipv6 = 10;
const tcpLevel = 6;
const bothDirections = 2;
const getFlags = 1;
const socketLevel = 1;
const acceptsConnections = 30;
const cookie = 57;
const deferAccept = 9;
const epollModify = 3;
const epollReadable = 1;
/** `epoll_event` is packed only on x64. */
const epollDataAt = process.arch === "x64" ? 4 : 8;
const unspecifiedAddress = new Uint8Array(16);
const fallbackTableSize = 65_536;

interface Endpoint {
  readonly address: string;
  readonly port: number;
}

/** A listening socket in an event loop. */
export interface PolledListener {
  readonly descriptor: number;
  /** Has no effect once the socket is closed. */
  setAccepting(isAccepting: boolean): void;
}

export class TcpSockets {
  readonly #libc: Libc;
  readonly #result = Buffer.alloc(256);
  readonly #length = new Uint32Array(1);

  /** Returns null on other platforms. */
  static open(): TcpSockets | null {
    if (process.platform !== "linux") return null;
    const failures: unknown[] = [];
    for (const name of libcNames) {
      try {
        return new TcpSockets(dlopen(name, signatures).symbols);
      } catch (error) {
        failures.push(error);
      }
    }
    throw new AggregateError(failures, "the C library could not be loaded");
  }

  private constructor(libc: Libc) {
    this.#libc = libc;
  }

  /** All open descriptors are below this. */
  tableSize(): number {
    try {
      return Number(/^FDSize:\s+(\d+)/m.exec(readFileSync("/proc/self/status", "latin1"))?.[1]);
    } catch {
      // If /proc is mounted, no descriptor is free, so the table is as large as the limit.
      return existsSync("/proc/self") ? this.#libc.getdtablesize() : fallbackTableSize;
    }
  }

  /**
   * Finds the sockets that listen on these ports. Changing an epoll entry replaces its data, which
   * only the event loop and /proc know. Source: proc_pid_fdinfo(5).
   */
  listenersOn(ports: readonly number[]): PolledListener[] {
    return epollDescriptors().flatMap((epoll) => {
      const entries = readProc(() => readFileSync(`/proc/self/fdinfo/${epoll}`, "latin1")) ?? "";
      return [...entries.matchAll(/^tfd: +(\d+) .* data: +(\w+)/gm)].flatMap(([, tfd, data]) => {
        const descriptor = Number(tfd);
        if (!this.#isListening(descriptor, ports)) return [];
        const link = linkOf(descriptor);
        const event = Buffer.alloc(16);
        event.writeBigUInt64LE(BigInt(`0x${data}`), epollDataAt);
        const setAccepting = (isAccepting: boolean): void => {
          event.writeUInt32LE(isAccepting ? epollReadable : 0);
          // If the socket was closed, its descriptor may now belong to another one.
          if (linkOf(descriptor) === link)
            this.#libc.epoll_ctl(epoll, epollModify, descriptor, event);
        };
        return { descriptor, setAccepting };
      });
    });
  }

  /**
   * Lets up to `count` connections wait for `accept`, or net.core.somaxconn if that is lower. Bun asks
   * for 512, and its HTTP server sets TCP_DEFER_ACCEPT, which keeps idle connections in the SYN queue.
   * A few hundred of them then force SYN cookies on all clients, and the kernel resets a connection
   * with a cookie if the first packet of its request finds the backlog full.
   */
  setBacklog(descriptor: number, count: number): void {
    this.#libc.setsockopt(descriptor, tcpLevel, deferAccept, Int32Array.of(0), 4);
    this.#libc.listen(descriptor, count);
  }

  #isListening(descriptor: number, ports: readonly number[]): boolean {
    if (!ports.includes(this.localPortOf(descriptor))) return false;
    const result = this.#result;
    const length = this.#length;
    const status = this.#libc.getsockopt(
      descriptor,
      socketLevel,
      acceptsConnections,
      result,
      length,
    );
    return status === 0 && result.readInt32LE(0) === 1;
  }

  isOpen(descriptor: number): boolean {
    return this.#libc.fcntl(descriptor, getFlags, 0) >= 0;
  }

  /** Returns 0 if the descriptor is not an IP socket. */
  localPortOf(descriptor: number): number {
    this.#length[0] = this.#result.length;
    if (this.#libc.getsockname(descriptor, this.#result, this.#length) !== 0) return 0;
    const family = this.#result.readUInt16LE(0);
    return family === ipv4 || family === ipv6 ? this.#result.readUInt16BE(2) : 0;
  }

  /** Returns null if the IP socket is not connected. */
  peerOf(descriptor: number): Endpoint | null {
    return this.#endpointOf(descriptor, "getpeername");
  }

  /** Returns null if the IP socket is closed. */
  localAddressOf(descriptor: number): string | null {
    return this.#endpointOf(descriptor, "getsockname")?.address ?? null;
  }

  #endpointOf(descriptor: number, call: "getpeername" | "getsockname"): Endpoint | null {
    const result = this.#result;
    this.#length[0] = result.length;
    if (this.#libc[call](descriptor, result, this.#length) !== 0) return null;
    const port = result.readUInt16BE(2);
    if (result.readUInt16LE(0) === ipv4)
      return { address: `${result[4]}.${result[5]}.${result[6]}.${result[7]}`, port };
    const text = result.subarray(64);
    this.#libc.inet_ntop(ipv6, result.subarray(8), text, text.length);
    return { address: text.toString("latin1", 0, text.indexOf(0)), port };
  }

  /** A number that the kernel gives to no other socket, or 0 if there is none. Source: SO_COOKIE. */
  cookieOf(descriptor: number): number {
    const result = this.#result;
    this.#length[0] = 8;
    const status = this.#libc.getsockopt(descriptor, socketLevel, cookie, result, this.#length);
    return status === 0 ? result.readUIntLE(0, 6) : 0;
  }

  /**
   * Resets the connection. After `shutdown`, the server would still read the megabytes that the kernel
   * has received. Source: AF_UNSPEC in connect(2).
   */
  reset(descriptor: number): void {
    this.#libc.connect(descriptor, unspecifiedAddress, unspecifiedAddress.length);
    // Without an end of input, the event loop can spin on the hangup.
    this.#libc.shutdown(descriptor, bothDirections);
  }
}

function epollDescriptors(): number[] {
  const names = readProc(() => readdirSync("/proc/self/fd")) ?? [];
  return names.map(Number).filter((each) => linkOf(each) === "anon_inode:[eventpoll]");
}

/** For a socket, it includes the inode. Reading it takes no descriptor. */
function linkOf(descriptor: number): string | null {
  return readProc(() => readlinkSync(`/proc/self/fd/${descriptor}`));
}

/** Returns null if the file is missing, as when its descriptor has been closed since the listing. */
function readProc<T>(read: () => T): T | null {
  try {
    return read();
  } catch (error) {
    if (error instanceof Error && "code" in error && error.code === "ENOENT") return null;
    throw error;
  }
}
