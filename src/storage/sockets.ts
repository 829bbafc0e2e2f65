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

/** What TCP has measured on a connection. The counters start when the connection opens. */
export interface SocketStatistics {
  /** Smoothed. */
  readonly roundTripMs: number;
  readonly ackedBytes: number;
  /** Segments with data, including the retransmitted ones. Wraps around at 2^32. */
  readonly sentSegments: number;
  readonly retransmittedSegments: number;
  /** Bytes that wait in the kernel and have not been sent once. */
  readonly unsentBytes: number;
  /** Bytes in the kernel that the peer has not acknowledged, sent or not. */
  readonly unackedBytes: number;
  /** How long bytes were in flight or waiting, except while the peer's receive window was full. */
  readonly busyMs: number;
  /** The mean deviation of the round trip, and its lowest value in the last minutes. */
  readonly roundTripDeviationMs: number;
  readonly roundTripMsMin: number;
  /** Received segments that have overtaken a missing one, and sent ones that wait behind one now. */
  readonly overtakingSegments: number;
}

const statistics = new DataView(new ArrayBuffer(layouts.SocketStatistics.size));

/** Reads TCP_INFO. Returns null on an error, and except on Linux. */
export function statisticsOf(socket: number): SocketStatistics | null {
  library().pyralog_socket_statistics(socket, statistics);
  const layout = layouts.SocketStatistics;
  const read = (position: number): number => statistics.getFloat64(position, true);
  if (read(layout.round_trip_us) === 0) return null;
  return {
    roundTripMs: read(layout.round_trip_us) / 1000,
    ackedBytes: read(layout.acked_bytes),
    sentSegments: read(layout.sent_segments),
    retransmittedSegments: read(layout.retransmitted_segments),
    unsentBytes: read(layout.unsent_bytes),
    unackedBytes: read(layout.unacked_bytes),
    busyMs: read(layout.busy_us) / 1000,
    roundTripDeviationMs: read(layout.round_trip_deviation_us) / 1000,
    roundTripMsMin: read(layout.round_trip_min_us) / 1000,
    overtakingSegments: read(layout.overtaking_segments),
  };
}
