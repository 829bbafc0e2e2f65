// The certificate that the listeners show, read and judged before anything listens: a pair that does
// not fit would otherwise show as a handshake that fails, to every client.

/** PEM texts. */
export interface Certificates {
  readonly cert: string;
  readonly key: string;
  /** Authorities of clients; null lets in clients without a certificate. */
  readonly clientCa: string | null;
}

/** What is wrong with them, to be read after "security.tls: "; null when they serve. */
export function certificatesProblem({ cert, key, clientCa }: Certificates): string | null {
  // Where there is no TLS nothing pays for loading this.
  const { createPrivateKey, X509Certificate } = process.getBuiltinModule("node:crypto");
  const parse = <T>(make: () => T): T | null => {
    try {
      return make();
    } catch {
      return null;
    }
  };
  const certificate = parse(() => new X509Certificate(cert));
  if (certificate === null) return "cert holds no certificate in PEM form";
  const secret = parse(() => createPrivateKey(key));
  if (secret === null)
    return "key holds no private key in PEM form that opens without a passphrase";
  if (!certificate.checkPrivateKey(secret)) return "key is not the private key of cert";
  if (clientCa !== null && parse(() => new X509Certificate(clientCa)) === null)
    return "client_ca holds no certificate in PEM form";
  return null;
}

/** Whom it names and until when it holds, for the log. */
export function describeCertificate(cert: string): { names: string; until: string } {
  const { X509Certificate } = process.getBuiltinModule("node:crypto");
  const { subject, subjectAltName, validTo } = new X509Certificate(cert);
  return { names: subjectAltName ?? subject, until: new Date(validTo).toISOString() };
}

/** As Bun's listeners and Node's take it. */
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
