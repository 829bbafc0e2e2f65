// Network addresses. A host is always stored without brackets; in `host:port` text an IPv6 host is
// bracketed (RFC 3986, section 3.2.2).

export interface Address {
  readonly host: string;
  readonly port: number;
}

/** The advertised address of a named Kafka listener. */
export interface NamedAddress extends Address {
  readonly name: string;
}

export function formatAddress({ host, port }: Address): string {
  return host.includes(":") ? `[${host}]:${port}` : `${host}:${port}`;
}

/** Splits `host:port` text that is known to be well formed. */
export function parseAddress(text: string): Address {
  const colon = text.lastIndexOf(":");
  const host = text.slice(0, colon).replace(/^\[(.*)\]$/, "$1");
  return { host, port: Number(text.slice(colon + 1)) };
}

/** A dual-stack socket reports IPv4 addresses as `::ffff:a.b.c.d`; returns `a.b.c.d`. */
export function unmapAddress(host: string): string {
  return host.startsWith("::ffff:") && host.includes(".") ? host.slice("::ffff:".length) : host;
}

/** True for 0.0.0.0 and :: in any spelling. */
export function isWildcard(host: string): boolean {
  return /^(::ffff:)?[0.:]+$/i.test(host);
}

export function isLoopback(host: string): boolean {
  return /^(localhost|[0:]*:0*1|127(\.\d+){3})$/i.test(unmapAddress(host));
}
