// Tests whether an address belongs to this machine by binding it, because `networkInterfaces` omits the
// interfaces without a carrier.

/** Whether this machine has the IP address, or one that the name resolves to. A name's lookup blocks. */
export function isLocal(host: string): boolean {
  try {
    Bun.listen({ hostname: host, port: 0, socket: { data: () => {} } }).stop(true);
    return true;
  } catch {
    // A link-local address cannot be bound without its interface, and DNS does not serve those.
    return /^(fe80:|::1$)/i.test(host);
  }
}
