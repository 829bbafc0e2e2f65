// System calls on the descriptors of sockets, which save a copy of large batches (ADR 16).

import { ptr } from "bun:ffi";
import { assert } from "../base/assert.ts";
import { layouts, Status } from "./abi.gen.ts";
import { library } from "./library.ts";

const byteCount = new Uint32Array(new ArrayBuffer(layouts.ByteCount.size));

/**
 * Reads from a socket into `target`. Returns 0 on no data, EOF or an error, which the event loop
 * handles.
 */
export function receiveFrom(socket: number, target: Uint8Array): number {
  library().pyralog_socket_receive(socket, target, target, byteCount);
  return byteCount[0] ?? 0;
}

/** `buffers_max` in zig/os/sockets.zig. */
const vectorsMax = 256;
const vectors = new Float64Array(2 * vectorsMax);

/**
 * Sends the parts in order with one system call, and returns how many bytes the socket accepted. The
 * caller must send the rest in another way, also after an error.
 */
export function sendTo(socket: number, parts: readonly Uint8Array[]): number {
  let count = 0;
  for (const part of parts) {
    if (count === vectorsMax) break;
    if (part.byteLength === 0) continue;
    vectors[2 * count] = ptr(part);
    vectors[2 * count + 1] = part.byteLength;
    count += 1;
  }
  const status = library().pyralog_socket_send(socket, vectors, vectors, count, byteCount);
  // Using `parts` here keeps the collector from freeing them before the call.
  assert(status === Status.ok && count <= parts.length, "the vectors fit in one call");
  return byteCount[0] ?? 0;
}

/**
 * Makes the connection fail if sent data stays unacknowledged for `timeoutMs` (TCP_USER_TIMEOUT).
 */
export function setUserTimeout(socket: number, timeoutMs: number): void {
  library().pyralog_socket_set_user_timeout(socket, timeoutMs);
}

const delivery = new Uint32Array(new ArrayBuffer(layouts.SocketDelivery.size));

/**
 * Returns the bytes that the peer's kernel has acknowledged, modulo 2^32, and whether more are waiting
 * only for its process to read (TCP_INFO). Returns 0 and false on an error, and except on Linux.
 */
export function deliveryOf(socket: number): { ackedBytes: number; isWindowFull: boolean } {
  library().pyralog_socket_delivery(socket, delivery);
  return { ackedBytes: delivery[0] ?? 0, isWindowFull: delivery[1] === 1 };
}
