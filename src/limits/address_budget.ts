// A budget for clients that have not logged in, whose only identity is their address. One host can
// have a whole IPv6 prefix, so only the first few addresses of a network get shares of their own.

import { Budget, type Claim } from "./budget.ts";

const ownersPerNetworkMax = 16;
/** A /16 of IPv4 or a /48 of IPv6. Compressed zeros split a /48 into at most three. */
const networkPattern = /^(?:\d+\.\d+\.|(?:[^:]*:){3})/;

export class AddressBudget extends Budget {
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

  override makeRoom(address: string, amount: number, margin?: number): boolean {
    return super.makeRoom(this.addressGroupOf(address), amount, margin);
  }

  override claim(address: string, onEvict: () => void): Claim {
    return super.claim(this.addressGroupOf(address), onEvict);
  }
}
