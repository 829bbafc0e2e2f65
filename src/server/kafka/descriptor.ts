// The number that the operating system has for a socket of Bun. With it large records move between a
// socket and our memory by calls of our own, which copy once; waiting stays with the event loop.

import type { Socket } from "bun";

/** -1: there is none, and Bun's calls do it all. */
export function descriptorOf(socket: Socket<unknown>): number {
  // proof: Bun's sockets have it since 1.2 and its types do not name it; a wrong one would not be whole
  const { fd } = socket as unknown as { readonly fd?: unknown };
  return Number.isInteger(fd) ? Number(fd) : -1;
}
