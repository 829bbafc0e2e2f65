// SASL mechanisms and stored SCRAM credentials (RFC 5802), shared by the server and the client.

export const saslMechanisms = ["SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN", "OAUTHBEARER"] as const;
export type SaslMechanism = (typeof saslMechanisms)[number];

/** `code` identifies the mechanism in Kafka's admin APIs. */
export const scramMechanisms = [
  { name: "SCRAM-SHA-256", code: 1, hash: "sha256", keyBytes: 32 },
  { name: "SCRAM-SHA-512", code: 2, hash: "sha512", keyBytes: 64 },
] as const;
export type ScramMechanism = (typeof scramMechanisms)[number];

export function findScramMechanism(nameOrCode: string | number): ScramMechanism | undefined {
  return scramMechanisms.find(({ name, code }) => name === nameOrCode || code === nameOrCode);
}

/** PBKDF2 rounds. The range is Kafka's. */
export const scramIterations = { min: 4096, default: 8192, max: 16_384 } as const;
/** Size of the salts that Pyralog generates. */
export const scramSaltBytes = 32;

/** Enough to verify a client's proof, but not to compute one. */
export interface ScramKeys {
  readonly storedKey: Uint8Array;
  readonly serverKey: Uint8Array;
}

export interface ScramCredential extends ScramKeys {
  /** A `ScramMechanism.code`. */
  readonly mechanism: number;
  readonly iterations: number;
  readonly salt: Uint8Array;
}

export interface ScramUser {
  readonly name: string;
  /** At most one per mechanism. */
  readonly credentials: readonly ScramCredential[];
}
