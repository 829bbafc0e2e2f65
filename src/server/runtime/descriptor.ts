// Bun copies what passes through its socket API, and ends the process if a new thread finds no free
// descriptor. So large batches use system calls on a socket's descriptor, while the event loop still
// does the polling, and callers check for free descriptors in advance.

import { closeSync, openSync } from "node:fs";

/** Returns -1 if there is no descriptor. Callers then use Bun's socket API. */
export function descriptorOf(socket: object): number {
  // proof: Bun sockets and listeners have had an undeclared `fd` since 1.2, and the value is checked below
  const { fd } = socket as { readonly fd?: unknown };
  return Number.isInteger(fd) ? Number(fd) : -1;
}

/** Whether `count` more files can be opened now. */
export function hasFreeDescriptors(count: number): boolean {
  const opened: number[] = [];
  try {
    while (opened.length < count) opened.push(openSync("/dev/null", "r"));
    return true;
  } catch (error) {
    return !(error instanceof Error && "code" in error && error.code === "EMFILE");
  } finally {
    for (const descriptor of opened) closeSync(descriptor);
  }
}
