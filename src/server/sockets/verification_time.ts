// Limits the CPU time that an address can spend on mutual TLS handshakes that are not trusted. Bun
// makes BoringSSL check every signature of an untrusted chain, and 70 tiny P-521 certificates fit in
// one handshake and take 0.1 s (ADR 108).

import { AddressBudget } from "../../base/address_budget.ts";
import type { Claim } from "../../base/budget.ts";

/** An address that has been charged this much within `chargeMs` cannot continue its handshakes. */
const addressMsMax = 100;
const chargeMs = 10_000;
/** An ordinary rejection, such as that of an expired certificate, takes less. */
const freeMs = 5;
/** More than any chain was measured to take. */
const msPerByteMax = 0.02;

export interface Verification {
  readonly address: string;
  /** Of CPU time, in ms. Null until the first charge. */
  time: Claim | null;
}

interface Read {
  readonly verification: Verification;
  readonly msMax: number;
  readonly startedAt: number;
  readonly usage: NodeJS.CpuUsage;
}

export class VerificationTime {
  readonly #spent = new AddressBudget(Number.MAX_SAFE_INTEGER);
  #read: Read | null = null;

  /**
   * Call before BoringSSL gets a read, with the bytes that have followed the ClientHello so far.
   * Returns false if the address has used up its time.
   */
  tryStartRead(verification: Verification, bytes: number): boolean {
    this.endRead();
    const spent = this.#spent;
    if (spent.heldBy(spent.ownerOf(verification.address)) >= addressMsMax) return false;
    const msMax = bytes * msPerByteMax;
    if (msMax <= freeMs) return true;
    const [startedAt, usage] = [performance.now(), process.threadCpuUsage()];
    this.#read = { verification, msMax, startedAt, usage };
    // No event follows a read that leaves the handshake unfinished. Its time can therefore include
    // other work of this turn, which `msMax` bounds and `refund` takes back.
    setImmediate(() => this.endRead());
    return true;
  }

  /** Charges the last read, unless that has been done. */
  endRead(): void {
    if (this.#read === null) return;
    const { verification, msMax, startedAt, usage } = this.#read;
    this.#read = null;
    const { user, system } = process.threadCpuUsage(usage);
    const ms = Math.floor(Math.min(msMax, performance.now() - startedAt, (user + system) / 1000));
    if (ms <= freeMs) return;
    if (verification.time === null) {
      verification.time = this.#spent.claim(verification.address, () => {});
      setTimeout(release, chargeMs, verification).unref();
    }
    verification.time.resize(verification.time.amount + ms);
  }

  /** Call once the client's certificate is trusted. */
  refund(verification: Verification): void {
    this.endRead();
    release(verification);
  }
}

function release(verification: Verification): void {
  verification.time?.resize(0);
  verification.time = null;
}
