// Maps a verified client certificate to a principal.

import type { X509Certificate } from "node:crypto";
import { fitsInString } from "../../../limits/limits.ts";
import { expiringIdentity, type Identity } from "./identity.ts";

export type PrincipalSource = "subject" | "common_name";

/**
 * Returns a login that ends when the certificate expires, or null if it has no usable name or has
 * expired. A resumed TLS session does not verify the certificate again.
 */
export function certificateIdentity(
  { subject, validTo }: Pick<X509Certificate, "subject" | "validTo">,
  source: PrincipalSource,
): Identity | null {
  // An empty subject is undefined. Messages between nodes carry the principal as a string.
  const principal = certificatePrincipal(subject || "", source);
  if (principal === null || !fitsInString(principal)) return null;
  const identity = expiringIdentity(principal, "mTLS", Date.parse(validTo));
  return identity.isValid() ? identity : null;
}

/**
 * `subject` is `X509Certificate.subject`: one escaped attribute per line, in the reverse of the
 * RFC 2253 order that Kafka uses. Returns null if it yields no name, or more than one.
 */
export function certificatePrincipal(subject: string, source: PrincipalSource): string | null {
  if (subject === "") return null;
  const attributes = subject.split("\n");
  if (source === "subject") return `User:${attributes.toReversed().join(",")}`;
  const [name, second] = attributes.filter((each) => each.startsWith("CN="));
  return name === undefined || second !== undefined ? null : `User:${name.slice("CN=".length)}`;
}
