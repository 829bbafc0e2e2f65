// What the host name of a peer address stands for (ADR 320).

import { isIP } from "node:net";
import { unmapAddress } from "../../base/address.ts";
import { isLocal } from "../runtime/local_address.ts";

/**
 * Returns the IP addresses of a name from the system's resolver, or rejects with its error. Unlike the
 * lookup of `Bun.connect`, it has no cache. It needs no timeout, because the resolver has its own.
 */
export async function lookUp(host: string): Promise<readonly string[]> {
  const results = await Bun.dns.lookup(host, { backend: "system", socketType: "tcp" });
  return [...new Set(results.map(({ address }) => unmapAddress(address)))];
}

/** Whether the resolver says that the name does not exist. False if the lookup fails for another reason. */
export function isUnknownHost(host: string): Promise<boolean> {
  return lookUp(host).then(
    () => false,
    (error: unknown) => error instanceof Error && "code" in error && error.code === "DNS_ENOTFOUND",
  );
}

/**
 * If a name stands for this machine and others, as that of a Kubernetes Service does, returns the
 * addresses of the others. One machine can have a local IPv6 address and a translated IPv4 address,
 * so only addresses of the same family count.
 */
export function otherMachinesOf(ips: readonly string[]): readonly string[] {
  return [4, 6].flatMap((family) => {
    const all = ips.filter((ip) => isIP(ip) === family);
    const others = all.length > 1 ? all.filter((ip) => !isLocal(ip)) : [];
    return others.length < all.length ? others : [];
  });
}
