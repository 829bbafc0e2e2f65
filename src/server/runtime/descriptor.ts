// Access to the file descriptor of a Bun socket. Large batches use direct system calls on it, which
// saves a copy. The event loop still does the polling.

/** Returns -1 if there is no descriptor. Callers then use Bun's socket API. */
export function descriptorOf(socket: object): number {
  // proof: Bun sockets and listeners have had an undeclared `fd` since 1.2, and the value is checked below
  const { fd } = socket as { readonly fd?: unknown };
  return Number.isInteger(fd) ? Number(fd) : -1;
}
