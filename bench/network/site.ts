// One system on its emulated hosts.

import type {
  EmulatedHost,
  EmulatedNetwork,
  Link,
} from "../../test/harness/network/emulated_links.ts";
import type { Server } from "../harness/servers.ts";

export interface Site extends Server {
  readonly network: EmulatedNetwork;
  /** In the order of the system's members. */
  readonly hosts: readonly EmulatedHost[];
}

/** Gives the link to the system's hosts, and to the host of the clients. */
export function setLinks({ network, hosts }: Site, link: Link): void {
  for (const host of [network.local, ...hosts]) host.setLink(link);
}
