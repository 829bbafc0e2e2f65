// `Bun.connect` caches a name for 30 s, whatever its TTL. A restarted pod has a new IP address, and
// connections to the old one hang, so a client would not reach it for that long.

import { isIP } from "node:net";

/** Like `Bun.connect`, but looks the name up anew. A name with several addresses is left to Bun, which tries all. */
export async function connectUncached(options: Bun.TCPSocketConnectOptions): Promise<Bun.Socket> {
  const { hostname, tls } = options;
  if (isIP(hostname) !== 0) return Bun.connect(options);
  // `Bun.connect` reports a failed lookup, unless it still has an address.
  const [first, ...others] = await Bun.dns
    .lookup(hostname, { backend: "system", socketType: "tcp" })
    .catch(() => []);
  if (first === undefined || others.length > 0) return Bun.connect(options);
  return Bun.connect({
    ...options,
    hostname: first.address,
    ...(tls && { tls: { serverName: hostname, ...(tls !== true && tls) } }),
  });
}
