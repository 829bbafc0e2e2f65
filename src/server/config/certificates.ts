// Validates the listeners' certificate at startup and on reload. A mismatched key would otherwise
// show up only as failed client handshakes.

import { assert } from "../../base/assert.ts";
import { tlsHandshakeBytesMax } from "../../limits/limits.ts";

/** PEM-encoded. */
export interface Certificates {
  readonly cert: string;
  readonly key: string;
  /** CAs for client certificates. If null, clients need no certificate. */
  readonly clientCa: string | null;
}

/** Returns an error message to follow "security.tls: ", or null if the files are valid. */
export function certificatesProblem({ cert, key, clientCa }: Certificates): string | null {
  // Loaded lazily to keep startup fast without TLS.
  const { createPrivateKey, X509Certificate } = process.getBuiltinModule("node:crypto");
  const parse = <T>(make: () => T): T | null => {
    try {
      return make();
    } catch {
      return null;
    }
  };
  const certificate = parse(() => new X509Certificate(cert));
  if (certificate === null) return "cert contains no PEM certificate";
  if (parse(() => certificate.publicKey) === null)
    return "cert has an unsupported type of key, such as RSA-PSS or Ed448. Reissue it with an RSA, ECDSA or Ed25519 key";
  const privateKey = parse(() => createPrivateKey(key));
  if (privateKey === null) return "key contains no unencrypted PEM private key";
  if (!certificate.checkPrivateKey(privateKey)) return "key is not the private key of cert";
  if (clientCa !== null && parse(() => new X509Certificate(clientCa)) === null)
    return "client_ca contains no PEM certificate";
  // A mutual TLS listener would parse the whole files only for its first connection.
  const { createSecureContext } = process.getBuiltinModule("node:tls");
  if (parse(() => createSecureContext({ cert, key, ca: clientCa ?? undefined })) === null)
    return "cert or its CA file contains a malformed or unsupported certificate";
  return null;
}

/** Leaves room for the other messages of a handshake. */
const peerChainBytesMax = tlsHandshakeBytesMax - 4096;
const serverAuth = "1.3.6.1.5.5.7.3.1";
const clientAuth = "1.3.6.1.5.5.7.3.2";

/** Returns why peers that trust `ca` would reject this certificate chain, or null. */
export function peerCertificateProblem(cert: string, ca: string): string | null {
  const { X509Certificate } = process.getBuiltinModule("node:crypto");
  const split = (pem: string) =>
    pem
      .split("-----BEGIN CERTIFICATE-----")
      .slice(1)
      .map((rest) => new X509Certificate(`-----BEGIN CERTIFICATE-----${rest}`));
  try {
    const chain = split(cert);
    const authorities = split(ca);
    if (!chain.some((each) => authorities.some(({ publicKey }) => each.verify(publicKey))))
      return "is not signed by a CA in peer_ca. Add the CA on all nodes before you replace a certificate";
    if (chain.reduce((sum, { raw }) => sum + raw.length, 0) > peerChainBytesMax)
      return `has more than ${peerChainBytesMax} bytes of certificates. Use fewer names or a shorter chain`;
    const usages = chain[0]?.keyUsage ?? [serverAuth, clientAuth];
    if (usages.includes(serverAuth) && usages.includes(clientAuth)) return null;
    return "needs the extended key usages serverAuth and clientAuth for peer connections. Reissue it, or set peer_cert and peer_key";
  } catch {
    return "or peer_ca contains a malformed certificate, or one with an unsupported key such as RSA-PSS";
  }
}

/** Returns the certificate's names and expiration time, for the log. */
export function describeCertificate(cert: string): { names: string; until: string } {
  const { X509Certificate } = process.getBuiltinModule("node:crypto");
  const { subject, subjectAltName, validTo } = new X509Certificate(cert);
  return { names: subjectAltName ?? subject, until: new Date(validTo).toISOString() };
}

/** Returns why clients would reject the certificate at this Unix time, or null. */
export function validityProblem(cert: string, now: number): string | null {
  const { X509Certificate } = process.getBuiltinModule("node:crypto");
  const { validFromDate: from, validToDate: to } = new X509Certificate(cert);
  if (now < from.getTime()) return `is not valid before ${from.toISOString()}`;
  return now > to.getTime() ? `expired at ${to.toISOString()}` : null;
}

/** TLS options for Bun and Node listeners. */
export interface ServerTls {
  readonly cert: string;
  readonly key: string;
  readonly ca?: string;
  readonly requestCert?: boolean;
  readonly rejectUnauthorized?: boolean;
  readonly allowPartialTrustChain?: boolean;
}

/** As in a Java trust store, each certificate of a CA file is trusted, even without its root. */
export const verification = { rejectUnauthorized: true, allowPartialTrustChain: true } as const;

/** Returns null for a plaintext listener. */
export function tlsOptions(
  certificates: Certificates | null,
  mode: "off" | "on" | "mutual",
): ServerTls | null {
  if (mode === "off") return null;
  assert(certificates !== null, "a TLS listener has a certificate");
  const { cert, key, clientCa } = certificates;
  if (mode === "on") return { cert, key };
  assert(clientCa !== null, "a mutual TLS listener has a client CA");
  return { cert, key, ca: clientCa, requestCert: true, ...verification };
}
