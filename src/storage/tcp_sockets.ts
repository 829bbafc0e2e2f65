// Inspects and closes this process's TCP sockets by descriptor, for servers whose sockets Bun does not
// expose. Linux only. The event loop still owns the sockets, and sees a reset as a disconnect.

import { dlopen } from "bun:ffi";
import { readFileSync } from "node:fs";
import { libcNames } from "./load.ts";

const signatures = {
  getsockname: { args: ["i32", "buffer", "buffer"], returns: "i32" },
  getpeername: { args: ["i32", "buffer", "buffer"], returns: "i32" },
  getsockopt: { args: ["i32", "i32", "i32", "buffer", "buffer"], returns: "i32" },
  setsockopt: { args: ["i32", "i32", "i32", "buffer", "u32"], returns: "i32" },
  fcntl: { args: ["i32", "i32"], returns: "i32" },
  shutdown: { args: ["i32", "i32"], returns: "i32" },
  connect: { args: ["i32", "buffer", "u32"], returns: "i32" },
  inet_ntop: { args: ["i32", "buffer", "buffer", "u32"], returns: "ptr" },
} as const;

type Libc = ReturnType<typeof dlopen<typeof signatures>>["symbols"];

/** Source: sys/socket.h, fcntl.h and linux/tcp.h. */
const [ipv4, ipv6, tcpLevel, tcpInfo, bothDirections, getFlags] = [2, 10, 6, 11, 2, 1];
const [socketLevel, receiveBuffer] = [1, 8];
const countAt = { acknowledged: 120, received: 128 } as const;
const unspecifiedAddress = new Uint8Array(16);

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

  /** All open descriptors are below this. Null if /proc cannot be read, as when none is free. */
  tableSize(): number | null {
    try {
      return Number(/^FDSize:\s+(\d+)/m.exec(readFileSync("/proc/self/status", "latin1"))?.[1]);
    } catch {
      return null;
    }
  }

  isOpen(descriptor: number): boolean {
    return this.#libc.fcntl(descriptor, getFlags) >= 0;
  }

  /** Returns 0 if the descriptor is not an IP socket. */
  localPortOf(descriptor: number): number {
    this.#length[0] = this.#result.length;
    if (this.#libc.getsockname(descriptor, this.#result, this.#length) !== 0) return 0;
    const family = this.#result.readUInt16LE(0);
    return family === ipv4 || family === ipv6 ? this.#result.readUInt16BE(2) : 0;
  }

  /** Returns null if the IP socket is not connected. */
  peerOf(descriptor: number): { readonly address: string; readonly port: number } | null {
    const result = this.#result;
    this.#length[0] = result.length;
    if (this.#libc.getpeername(descriptor, result, this.#length) !== 0) return null;
    const port = result.readUInt16BE(2);
    if (result.readUInt16LE(0) === ipv4)
      return { address: `${result[4]}.${result[5]}.${result[6]}.${result[7]}`, port };
    const text = result.subarray(64);
    this.#libc.inet_ntop(ipv6, result.subarray(8), text, text.length);
    return { address: text.toString("latin1", 0, text.indexOf(0)), port };
  }

  /** Bytes since the connection opened, or 0 if it has closed. */
  byteCountOf(descriptor: number, kind: keyof typeof countAt): number {
    this.#length[0] = this.#result.length;
    const status = this.#libc.getsockopt(descriptor, tcpLevel, tcpInfo, this.#result, this.#length);
    return status === 0 ? Number(this.#result.readBigUInt64LE(countAt[kind])) : 0;
  }

  /** Stops the kernel from growing the buffer. It doubles `bytes` for its own overhead. */
  setReceiveBuffer(descriptor: number, bytes: number): void {
    this.#libc.setsockopt(descriptor, socketLevel, receiveBuffer, Int32Array.of(bytes), 4);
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
