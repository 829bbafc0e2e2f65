// With TLS, Bun's `end` waits without limit for the other side's close_notify. This closes an accepted
// socket so that the other side cannot keep its descriptor open.

import type { Socket } from "bun";

/** `terminate` resets the connection, so the last response gets this long to arrive. */
const tlsLingerMs = 1000;
/** These descriptors have no slot, so they must fit in the node's reserve. */
export const lingeringSocketsMax = 32;
/** Oldest first. */
const lingering = new Map<Socket<unknown>, Timer>();

/** A TLS socket can still deliver data afterward, which the caller must ignore. */
export function closeSocket(socket: Socket<unknown>, isPlaintext: boolean): void {
  if (isPlaintext) return void socket.end();
  if (lingering.has(socket)) return;
  lingering.set(socket, setTimeout(terminate, tlsLingerMs, socket).unref());
  socket.shutdown();
  const [oldest] = lingering.keys();
  if (oldest !== undefined && lingering.size > lingeringSocketsMax) terminate(oldest);
}

/**
 * Call when `write` has returned -1. The write takes the socket's error, so Bun sees only a hangup, which
 * it does not report while the socket is paused. The `close` handler runs in a later callback.
 */
export function closeAfterFailedWrite(socket: Socket<unknown>): void {
  setImmediate(terminate, socket);
}

function terminate(socket: Socket<unknown>): void {
  clearTimeout(lingering.get(socket));
  lingering.delete(socket);
  socket.terminate();
}
