// SCRAM's key derivation and messages, for the server side (RFC 5802).

import { createHash, createHmac, pbkdf2Sync, randomBytes, timingSafeEqual } from "node:crypto";
import {
  type ScramCredential,
  type ScramKeys,
  type ScramMechanism,
  type ScramUser,
  scramIterations,
  scramMechanisms,
} from "../../../contracts/access/sasl.ts";
import { newUpsertion, saltPassword } from "../../../admin/admin.ts";

export function scramKeys({ hash }: ScramMechanism, saltedPassword: Uint8Array): ScramKeys {
  const clientKey = createHmac(hash, saltedPassword).update("Client Key").digest();
  return {
    storedKey: createHash(hash).update(clientKey).digest(),
    serverKey: createHmac(hash, saltedPassword).update("Server Key").digest(),
  };
}

/** Returns a user with a credential for every mechanism. */
export async function newUser(name: string, password: string): Promise<ScramUser> {
  const credentials = scramMechanisms.map(async (mechanism) => {
    const { saltedPassword, ...parameters } = await newUpsertion(mechanism, password);
    return { ...parameters, ...scramKeys(mechanism, saltedPassword) };
  });
  return { name, credentials: await Promise.all(credentials) };
}

export async function isPasswordValid(
  mechanism: ScramMechanism,
  credential: ScramCredential,
  password: string,
): Promise<boolean> {
  const { storedKey } = scramKeys(mechanism, await saltPassword(mechanism, password, credential));
  return timingSafeEqual(storedKey, credential.storedKey);
}

/** Like `isPasswordValid`, on this thread. It takes a few milliseconds. */
export function isPasswordValidSync(
  mechanism: ScramMechanism,
  { salt, iterations, storedKey }: ScramCredential,
  password: string,
): boolean {
  const salted = pbkdf2Sync(password, salt, iterations, mechanism.keyBytes, mechanism.hash);
  return timingSafeEqual(scramKeys(mechanism, salted).storedKey, storedKey);
}

/** Stands in for an unknown user, so that neither the salt nor the timing reveals the difference. */
export function decoyCredential(
  mechanism: ScramMechanism,
  name: string,
  secret: string,
): ScramCredential {
  return {
    mechanism: mechanism.code,
    iterations: scramIterations.default,
    salt: createHmac("sha256", secret).update(`decoy ${mechanism.name} ${name}`).digest(),
    storedKey: randomBytes(mechanism.keyBytes),
    serverKey: randomBytes(mechanism.keyBytes),
  };
}

/** Returns the authorization ID ("" if absent), or null if the header is invalid (RFC 5801). */
export function parseGs2Header(flag: string | undefined, id: string | undefined): string | null {
  if (flag !== "n" && flag !== "y") return null;
  return id === "" ? "" : id?.startsWith("a=") ? unescapeName(id.slice(2)) : null;
}

function unescapeName(text: string): string {
  return text.replaceAll("=2C", ",").replaceAll("=3D", "=");
}

/** A connection keeps the message until the next one. This holds the longest name twice, escaped. */
const clientFirstCharsMax = 2048;

interface ClientFirst {
  readonly user: string;
  readonly nonce: string;
  /** The message is `header` followed by `bare`. */
  readonly header: string;
  readonly bare: string;
}

/** Returns null if the message is malformed or requests to act as another user. */
export function parseClientFirst(message: string): ClientFirst | null {
  if (message.length > clientFirstCharsMax) return null;
  const [flag, id, name, nonce] = message.split(",", 4);
  if (!name?.startsWith("n=") || !nonce?.startsWith("r=") || nonce === "r=") return null;
  const user = unescapeName(name.slice(2));
  const authorizationId = parseGs2Header(flag, id);
  if (authorizationId !== "" && authorizationId !== user) return null;
  const header = `${flag},${id},`;
  return { user, nonce: nonce.slice(2), header, bare: message.slice(header.length) };
}

/** One exchange, from the server-first message on. */
export class ScramChallenge {
  readonly serverFirst: string;
  readonly #mechanism: ScramMechanism;
  readonly #first: ClientFirst;
  readonly #nonce: string;

  constructor(
    mechanism: ScramMechanism,
    first: ClientFirst,
    { salt, iterations }: ScramCredential,
  ) {
    this.#mechanism = mechanism;
    this.#first = first;
    this.#nonce = first.nonce + randomBytes(24).toString("hex");
    this.serverFirst = `r=${this.#nonce},s=${Buffer.from(salt).toString("base64")},i=${iterations}`;
  }

  /** Returns the server-final message, or null if the client's proof is invalid. */
  verify(clientFinal: string, { storedKey, serverKey }: ScramKeys): string | null {
    const { hash, keyBytes } = this.#mechanism;
    const { header, bare, nonce: clientNonce } = this.#first;
    const [withoutProof = "", encodedProof = ""] = clientFinal.split(",p=", 2);
    const [binding, nonce] = withoutProof.split(",", 2);
    if (binding !== `c=${Buffer.from(header).toString("base64")}`) return null;
    // librdkafka before 2.6.1 sends its own part of the nonce twice.
    if (nonce !== `r=${this.#nonce}` && nonce !== `r=${clientNonce}${this.#nonce}`) return null;
    const proof = Buffer.from(encodedProof, "base64");
    if (proof.byteLength !== keyBytes) return null;
    const transcript = `${bare},${this.serverFirst},${withoutProof}`;
    const signature = createHmac(hash, storedKey).update(transcript).digest();
    const clientKey = proof.map((byte, i) => byte ^ signature.readUInt8(i));
    if (!timingSafeEqual(createHash(hash).update(clientKey).digest(), storedKey)) return null;
    return `v=${createHmac(hash, serverKey).update(transcript).digest("base64")}`;
  }
}
