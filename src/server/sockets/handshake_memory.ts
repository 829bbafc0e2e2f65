// Charges mutual TLS handshakes for the client's certificates. BoringSSL parses up to 100 KB of them
// before the client has proved anything, and Bun can neither lower that limit nor report it. The
// HTTP and gRPC listeners learn from the kernel how much Bun has read, which works only on Linux.

import type { Claim } from "../../limits/budget.ts";
import { TcpSockets } from "../../storage/storage.ts";

/** Measured with a certificate of empty subjectAltName entries: 100 KB take 3.5 MiB. */
const memoryPerByte = 40;
/** Covers a ClientHello and an ordinary chain, so that a burst of such clients is charged nothing. */
const unchargedBytes = 8192;
/** BoringSSL's limit for a chain. */
const chainBytesMax = 100 * 1024;
/**
 * Parsing allocates about 15 MiB in this time. Bun continues only five handshakes in one turn of the
 * event loop, so certificates that arrive together cannot delay a check for long.
 */
const checkIntervalMs = 50;

interface Handshake {
  readonly claim: Claim;
  /** Returns -1 once the connection has ended. */
  descriptor(): number;
}

let system: TcpSockets | null = null;
/** Of this thread, by connection. */
const handshakes = new Map<object, Handshake>();
let timer: Timer | null = null;

/** Resizes the claim until the connection ends or `releaseHandshake` is called. */
export function chargeHandshake(connection: object, handshake: Handshake): void {
  system ??= TcpSockets.open();
  if (system === null) return;
  handshakes.set(connection, handshake);
  timer ??= setTimeout(checkAll, checkIntervalMs).unref();
  check(connection, handshake);
}

/** The memory of an unfinished handshake for which Bun has read this many bytes. */
export function memoryOfHandshake(bytes: number): number {
  return memoryPerByte * Math.max(0, bytes - unchargedBytes);
}

/** The most that a trusted client's certificates can take, if Bun had read this much after the handshake. */
export function memoryOfChain(bytes: number): number {
  return memoryOfHandshake(Math.min(bytes, chainBytesMax));
}

/** Call once the client's certificate is known to be trusted. */
export function releaseHandshake(connection: object): void {
  handshakes.get(connection)?.claim.resize(0);
  handshakes.delete(connection);
}

function checkAll(): void {
  for (const [connection, handshake] of handshakes) check(connection, handshake);
  timer = handshakes.size === 0 ? null : setTimeout(checkAll, checkIntervalMs).unref();
}

function check(connection: object, handshake: Handshake): void {
  const descriptor = handshake.descriptor();
  if (descriptor < 0 || system === null) return releaseHandshake(connection);
  // Unread bytes do not count, because a large request can follow the last handshake message.
  handshake.claim.resize(memoryOfHandshake(system.readByteCountOf(descriptor)));
}
