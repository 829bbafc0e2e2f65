// A budget for clients that have not logged in, whose only identity is their address. It is the only
// one that evicts: when it is full, the address with the most loses its oldest claim. One host can have
// a whole IPv6 prefix, so only the first few addresses of a network are owners of their own.

import { Budget, type Holding, privilegedFraction } from "./budget.ts";

const ownersPerNetworkMax = 16;
/** A /16 of IPv4 or a /48 of IPv6. Compressed zeros split a /48 into at most three. */
const networkPattern = /^(?:\d+\.\d+\.|(?:[^:]*:){3})/;

export class AddressBudget extends Budget {
  /** Claims evicted since the start. */
  evictions = 0;
  /** By owner, the functions that evict its claims, oldest first. */
  readonly #claims = new Map<string, Set<() => void>>();
  /** By network, the number of owners that hold something. */
  readonly #ownerCounts = new Map<string, number>();

  /** The owner of the address's next claim: the address itself, or its network, such as `10.1.*`. */
  addressGroupOf(address: string): string {
    const network = this.heldBy(address) > 0 ? undefined : networkPattern.exec(address)?.[0];
    if (network === undefined) return address;
    return (this.#ownerCounts.get(network) ?? 0) < ownersPerNetworkMax ? address : `${network}*`;
  }

  override charge(owner: string, amount: number): void {
    const wasHolding = this.heldBy(owner) > 0;
    super.charge(owner, amount);
    const isHolding = this.heldBy(owner) > 0;
    const network = isHolding === wasHolding ? undefined : networkPattern.exec(owner)?.[0];
    if (network === undefined) return;
    const count = (this.#ownerCounts.get(network) ?? 0) + (isHolding ? 1 : -1);
    if (count === 0) this.#ownerCounts.delete(network);
    else this.#ownerCounts.set(network, count);
  }

  /** Returns an empty claim. `onEvict` must free the resource, and may run in any claim's `resize`. */
  claim(address: string, onEvict: () => void): Holding {
    const owner = this.addressGroupOf(address);
    const holding = this.hold(owner);
    let isEvicted = false;
    const evict = (): void => {
      resize(0);
      isEvicted = true;
      this.evictions += 1;
      onEvict();
    };
    const resize = (amount: number): void => {
      if (isEvicted || amount === holding.amount) return;
      const grows = amount > holding.amount;
      const claims = this.#claims.get(owner) ?? new Set();
      if (amount > 0) this.#claims.set(owner, claims.add(evict));
      else if (claims.delete(evict) && claims.size === 0) this.#claims.delete(owner);
      holding.resize(amount);
      while (grows && this.used > this.capacity && this.#evictAbove(0));
    };
    return {
      get amount() {
        return holding.amount;
      },
      resize,
    };
  }

  /** Like `canCharge`, after evicting claims of addresses that hold more than this one would. */
  makeRoom(address: string, amount: number): boolean {
    const owner = this.addressGroupOf(address);
    while (!this.canCharge(owner, amount))
      if (!this.#evictAbove(this.heldBy(owner) + amount)) return false;
    return true;
  }

  /** Evicts the oldest claim of the largest owner, if that owner holds over `heldMin`. */
  #evictAbove(heldMin: number): boolean {
    let largest = "";
    let heldMax = heldMin;
    for (const owner of this.#claims.keys()) {
      // What is kept for privileged owners does not count against them.
      const kept = this.isPrivileged(owner) ? this.capacity * privilegedFraction : 0;
      const held = this.heldBy(owner) - kept;
      if (held > heldMax) [largest, heldMax] = [owner, held];
    }
    if (heldMax === heldMin) return false;
    this.#claims.get(largest)?.values().next().value?.();
    return true;
  }
}
