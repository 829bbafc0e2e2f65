// A budget for clients that have not logged in, whose only identity is their address. One host can
// have a whole IPv6 prefix, so only the first few addresses of a network get shares of their own.

import { Budget, type Claim } from "./budget.ts";

const ownersPerNetworkMax = 16;
/** A /16 of IPv4 or a /48 of IPv6. Compressed zeros split a /48 into at most three. */
const networkPattern = /^(?:\d+\.\d+\.|(?:[^:]*:){3})/;

export class AddressBudget extends Budget {
  /** The owner of the address's next claim: the address itself, or its network, such as `10.1.*`. */
  ownerOf(address: string): string {
    const network = this.heldBy(address) > 0 ? undefined : networkPattern.exec(address)?.[0];
    if (network === undefined) return address;
    let count = 0;
    for (const owner of this.owners())
      if (owner.startsWith(network) && (count += 1) === ownersPerNetworkMax) return `${network}*`;
    return address;
  }

  override makeRoom(address: string, amount: number, margin?: number): boolean {
    return super.makeRoom(this.ownerOf(address), amount, margin);
  }

  override claim(address: string, onEvict: () => void): Claim {
    return super.claim(this.ownerOf(address), onEvict);
  }
}
