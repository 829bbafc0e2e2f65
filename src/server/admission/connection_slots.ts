// Shares descriptors and connection memory among the clients of all listeners. Connections that have
// not logged in use small pools of their own, shared by address, so they cannot displace a user.

import { AddressBudget } from "../../limits/address_budget.ts";
import { Budget, type Claim } from "../../limits/budget.ts";
import { unauthenticatedConnectionsMax } from "../../limits/limits.ts";
import type { Budgets } from "../../limits/memory_plan.ts";
import { memoryOfChain } from "../sockets/handshake_memory.ts";

/** Estimated memory of an idle connection, and what TLS adds. */
const connectionBytes = { kafka: 4096, http: 4096, grpc: 32_768, tls: 20_480 } as const;

/** What Bun reads from a socket at once. */
const socketReadBytes = 512 * 1024;

/** The default maximum of net.ipv4.tcp_wmem. */
const sendBufferBytes = 4 * 1024 * 1024;

export function bytesPerConnection(protocol: "kafka" | "http" | "grpc", isTls: boolean): number {
  return connectionBytes[protocol] + (isTls ? connectionBytes.tls : 0);
}

type SharedPool = "descriptors" | "connections";

export class ConnectionSlots {
  readonly #budgets: Budgets;
  readonly #loginDescriptors = new AddressBudget(unauthenticatedConnectionsMax);
  /**
   * A client can pad a trusted chain with other certificates, which BoringSSL keeps until the connection
   * ends. They look like a large first request, so they count only when the node is short of memory.
   */
  readonly #chains: Budget;
  /** The connections closed for exceeding a share since `takeRejections`, and the last one's cause. */
  #rejections: { count: number; owner: string; pool: SharedPool } | null = null;

  /** The evictions of each pool at the last `takeEvictions`. */
  readonly #evictions = { requests: 0, responses: 0 };

  constructor(budgets: Budgets) {
    this.#budgets = budgets;
    this.#chains = new Budget(Infinity, budgets.connections.isPrivileged);
  }

  /** `limit` is the number of descriptors that clients may use in all. */
  setDescriptorLimit(limit: number): void {
    const forLogins = Math.min(unauthenticatedConnectionsMax, Math.ceil(limit / 4));
    this.#loginDescriptors.capacity = forLogins;
    this.#budgets.descriptors.capacity = Math.max(
      descriptorsMin,
      Math.min(2 ** 20, limit - forLogins),
    );
  }

  /** Whether one read from each connection of the owner or address could overflow `requests`. */
  isCrowded(owner: string | null, address: string): boolean {
    const { descriptors, requests } = this.#budgets;
    const logins = this.#loginDescriptors;
    const count =
      owner === null ? logins.heldBy(logins.ownerOf(address)) : descriptors.heldBy(owner);
    return count * socketReadBytes > requests.capacity;
  }

  /** Whether the kernel's send buffers of the owner could hold more than `responses`. */
  hasManySendBuffers(owner: string): boolean {
    const { descriptors, responses } = this.#budgets;
    return descriptors.heldBy(owner) * sendBufferBytes > responses.capacity;
  }

  /** Always succeeds, by closing the oldest connection of the address that has the most. */
  admitBeforeLogin(address: string, bytes: number, close: (reason: string) => void): () => void {
    const evict = (): void => close("too many unauthenticated connections");
    const descriptor = this.#loginDescriptors.claim(address, evict);
    return hold(descriptor, this.#budgets.logins.claim(address, evict), bytes);
  }

  /** Returns the function that releases the slot, or null if the owner already has its share. */
  admit(owner: string, bytes: number, close: (reason: string) => void): (() => void) | null {
    const { descriptors, connections } = this.#budgets;
    if (!descriptors.makeRoom(owner, 1)) return this.#reject(owner, "descriptors");
    if (!connections.makeRoom(owner, bytes)) return this.#reject(owner, "connections");
    const claim = (pool: SharedPool): Claim =>
      this.#budgets[pool].claim(owner, () => {
        this.#reject(owner, pool);
        close("too many connections");
      });
    return hold(claim("descriptors"), claim("connections"), bytes);
  }

  #reject(owner: string, pool: SharedPool): null {
    this.#rejections = { count: (this.#rejections?.count ?? 0) + 1, owner, pool };
    return null;
  }

  /** Returns the fields of a log line, or null. The client sees only a closed connection. */
  takeRejections(): { readonly count: number; readonly reason: string } | null {
    if (this.#rejections === null) return null;
    const { count, owner, pool } = this.#rejections;
    this.#rejections = null;
    const limit = pool === "descriptors" ? "the open file limit" : "server.memory_limit";
    const reason = `${owner} has used its share of the ${pool} pool; close its unused connections, give each application its own user, or raise ${limit}`;
    return { count, reason };
  }

  /** Returns the fields of a log line for each pool that has evicted something since the last call. */
  takeEvictions(): { readonly count: number; readonly reason: string }[] {
    return (["requests", "responses"] as const).flatMap((pool) => {
      const { evictions, lastEvicted } = this.#budgets[pool];
      const count = evictions - this.#evictions[pool];
      this.#evictions[pool] = evictions;
      if (count === 0) return [];
      const reason = `${lastEvicted} held the most of the ${pool} pool when memory was short, and lost a connection or buffer; see "pyralog health --memory", use smaller batches, or raise server.memory_limit`;
      return [{ count, reason }];
    });
  }

  /** For the HTTP head of a client that has not logged in. */
  claimHead(address: string, close: (reason: string) => void): Claim {
    return this.#budgets.logins.claim(address, () => close("request memory exhausted"));
  }

  /** For the certificates of a client that is not yet trusted. */
  claimHandshake(address: string, close: (reason: string) => void): Claim {
    return this.#budgets.logins.claim(address, () => close("TLS handshake memory exhausted"));
  }

  /** For a mutual TLS connection, of which Bun had read `bytes` when its handshake was known to be over. */
  claimChain(owner: string, bytes: number, close: (reason: string) => void): Claim {
    const claim = this.#chains.claim(owner, () => close("TLS handshake memory exhausted"));
    claim.resize(memoryOfChain(bytes));
    return claim;
  }

  /** Closes the connections with half of what chains may take, starting with the largest owner. */
  shedChains(): void {
    this.#chains.evictTo(Math.max(this.#chains.used / 2, this.#budgets.connections.capacity));
  }

  /** For a connection's unsent bytes. `owner` is null before a login. */
  claimOutput(owner: string | null, address: string, close: (reason: string) => void): Claim {
    const budget = owner === null ? this.#budgets.logins : this.#budgets.responses;
    return budget.claim(owner ?? address, () => close("response memory exhausted"));
  }
}

/** Lets an operator connect whatever the open file limit is. */
const descriptorsMin = 4;

function hold(descriptor: Claim, memory: Claim, bytes: number): () => void {
  descriptor.resize(1);
  memory.resize(bytes);
  return () => {
    descriptor.resize(0);
    memory.resize(0);
  };
}
