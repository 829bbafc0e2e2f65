// System calls on the descriptors of sockets, which save a copy of large batches (ADR 16).

import { layouts } from "./abi.gen.ts";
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

/** Sends the three buffers in order and returns how many bytes the socket accepted. */
export function sendTo(
  socket: number,
  before: Uint8Array,
  records: Uint8Array,
  after: Uint8Array,
): number {
  const { pyralog_socket_send: send } = library();
  send(socket, before, before, records, records, after, after, byteCount);
  return byteCount[0] ?? 0;
}

/**
 * Makes the connection fail if sent data stays unacknowledged for `timeoutMs` (TCP_USER_TIMEOUT).
 */
export function setUserTimeout(socket: number, timeoutMs: number): void {
  library().pyralog_socket_set_user_timeout(socket, timeoutMs);
}
