// Limits the CPU time that an address can spend on mutual TLS handshakes that are not trusted. Bun
// makes BoringSSL check every signature of an untrusted chain, and 70 tiny P-521 certificates fit in
// one handshake and take 0.1 s (ADR 108).

import { AddressBudget } from "../../limits/address_budget.ts";
import type { Claim } from "../../limits/budget.ts";

/** An address that has been charged this much within `chargeMs` cannot continue other handshakes. */
const addressMsMax = 100;
/** The same for a handshake that has been charged, without its own time. Only its end can refund that. */
const chargedMsMax = 2 * addressMsMax;
const chargeMs = 10_000;
/** An ordinary rejection, such as that of an expired certificate, takes less. */
const freeMs = 5;
/** More than any chain was measured to take. */
const msPerByteMax = 0.02;

export interface Verification {
  readonly address: string;
  /** Of CPU time, in ms. Null until the first charge. */
  charge: { readonly time: Claim; readonly expiry: Timer } | null;
}

interface Read {
  readonly spent: AddressBudget;
  readonly verification: Verification;
  readonly msMax: number;
  readonly startedAt: number;
  readonly usage: NodeJS.CpuUsage;
}

/** The last read of any listener of this thread, until it has been charged. */
let read: Read | null = null;

export class VerificationTime {
  readonly #spent = new AddressBudget(Number.MAX_SAFE_INTEGER);

  /**
   * Call just before BoringSSL gets a read, with the bytes that have followed the ClientHello so far.
   * Returns false if the address has used up its time.
   */
  tryStartRead(verification: Verification, bytes: number): boolean {
    this.endRead();
    const spent = this.#spent;
    const ownMs = verification.charge?.time.amount ?? 0;
    const otherMs = spent.heldBy(spent.ownerOf(verification.address)) - ownMs;
    if (otherMs >= (ownMs > 0 ? chargedMsMax : addressMsMax)) return false;
    const msMax = bytes * msPerByteMax;
    if (msMax <= freeMs) return true;
    const [startedAt, usage] = [performance.now(), process.threadCpuUsage()];
    read = { spent, verification, msMax, startedAt, usage };
    // No event follows a read that leaves the handshake unfinished. Its time can therefore include
    // other work of this turn, which `msMax` bounds and `refund` takes back.
    setImmediate(() => this.endRead());
    return true;
  }

  /** Charges the last read, unless that has been done. Call before other work, so that it is left out. */
  endRead(): void {
    if (read === null) return;
    const { spent, verification, msMax, startedAt, usage } = read;
    read = null;
    const { user, system } = process.threadCpuUsage(usage);
    const ms = Math.floor(Math.min(msMax, performance.now() - startedAt, (user + system) / 1000));
    if (ms <= freeMs) return;
    const { time, expiry } = (verification.charge ??= {
      time: spent.claim(verification.address, () => {}),
      expiry: setTimeout(release, chargeMs, verification).unref(),
    });
    time.resize(time.amount + ms);
    expiry.refresh();
  }

  /** Call once the client's certificate is trusted. */
  refund(verification: Verification): void {
    this.endRead();
    release(verification);
  }
}

function release(verification: Verification): void {
  verification.charge?.time.resize(0);
  verification.charge = null;
}
