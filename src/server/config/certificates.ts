// Validates the listeners' certificate at startup and on reload. A mismatched key would otherwise
// show up only as failed client handshakes.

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
  const privateKey = parse(() => createPrivateKey(key));
  if (privateKey === null) return "key contains no unencrypted PEM private key";
  if (!certificate.checkPrivateKey(privateKey)) return "key is not the private key of cert";
  if (clientCa !== null && parse(() => new X509Certificate(clientCa)) === null)
    return "client_ca contains no PEM certificate";
  return null;
}

/** Returns the certificate's names and expiration time, for the log. */
export function describeCertificate(cert: string): { names: string; until: string } {
  const { X509Certificate } = process.getBuiltinModule("node:crypto");
  const { subject, subjectAltName, validTo } = new X509Certificate(cert);
  return { names: subjectAltName ?? subject, until: new Date(validTo).toISOString() };
}

/** TLS options for Bun and Node listeners. */
export interface ServerTls {
  readonly cert: string;
  readonly key: string;
  readonly ca?: string;
  readonly requestCert?: boolean;
  readonly rejectUnauthorized?: boolean;
}

export function tlsOptions(certificates: Certificates): ServerTls {
  const { cert, key, clientCa } = certificates;
  if (clientCa === null) return { cert, key };
  return { cert, key, ca: clientCa, requestCert: true, rejectUnauthorized: true };
}
