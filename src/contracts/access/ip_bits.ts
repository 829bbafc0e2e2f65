// IP addresses as strings of bits, after a letter for the family. Every spelling of an address has
// the same bits, and a range contains an address if its bits are a prefix.

import { unmapAddress } from "../../base/address.ts";

/** Returns null unless `text` is an IPv4 or IPv6 address. */
export function addressBits(text: string): string | null {
  const address = unmapAddress(text).replace(/%.*/, "");
  if (/^\d{1,3}(\.\d{1,3}){3}$/.test(address)) {
    const octets = address.split(".").map(Number);
    return octets.every((octet) => octet < 256) ? `a${toBits(octets, 8)}` : null;
  }
  const [head = [], tail, extra] = address
    .split("::")
    .map((half) => (half === "" ? [] : half.split(":")));
  const omitted = tail === undefined ? 0 : Math.max(1, 8 - head.length - tail.length);
  const groups = [...head, ...new Array<string>(omitted).fill("0"), ...(tail ?? [])];
  if (
    extra !== undefined ||
    groups.length !== 8 ||
    !groups.every((group) => /^[\da-f]{1,4}$/i.test(group))
  )
    return null;
  return `b${toBits(
    groups.map((group) => Number.parseInt(group, 16)),
    16,
  )}`;
}

/** Returns null unless `text` is an address or a CIDR range (RFC 4632). */
export function rangeBits(text: string): string | null {
  const [, address = "", length] = /^([^/]*)(?:\/(\d{1,3}))?$/.exec(text) ?? [];
  const bits = addressBits(address);
  if (bits === null || length === undefined) return bits;
  return Number(length) < bits.length ? bits.slice(0, 1 + Number(length)) : null;
}

function toBits(numbers: readonly number[], width: number): string {
  return numbers.map((number) => number.toString(2).padStart(width, "0")).join("");
}
