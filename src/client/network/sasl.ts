// The client side of SASL: SCRAM (RFC 5802), PLAIN (RFC 4616) and OAUTHBEARER (RFC 7628).

import { createHash, createHmac, randomBytes } from "node:crypto";
import { ErrorCode } from "../../base/error_code.ts";
import {
  findScramMechanism,
  type ScramMechanism,
  scramIterations,
} from "../../contracts/access/sasl.ts";
import { KafkaError } from "../errors.ts";
import { saltPassword } from "../../admin/admin.ts";

interface PasswordOptions {
  readonly mechanism: "SCRAM-SHA-256" | "SCRAM-SHA-512" | "PLAIN";
  readonly username: string;
  readonly password: string;
}

export type SaslOptions =
  | PasswordOptions
  | {
      readonly mechanism: "OAUTHBEARER";
      /** Returns an access token. Called for each connection, and again before the token expires. */
      readonly token: () => string | Promise<string>;
    };

/** Sends one SASL message and returns the server's response. */
type Send = (message: string, isLast: boolean) => Promise<string>;

export async function runExchange(options: SaslOptions, send: Send): Promise<void> {
  if (options.mechanism === "OAUTHBEARER") {
    const error = await send(`n,,\u0001auth=Bearer ${await options.token()}\u0001\u0001`, true);
    if (error !== "") throw failure(`the token was rejected: ${error}`);
    return;
  }
  const mechanism = findScramMechanism(options.mechanism);
  if (mechanism === undefined) await send(`\0${options.username}\0${options.password}`, true);
  else await scram(mechanism, options, send);
}

async function scram(
  mechanism: ScramMechanism,
  { username, password }: PasswordOptions,
  send: Send,
): Promise<void> {
  const hmac = (key: Uint8Array, text: string) =>
    createHmac(mechanism.hash, key).update(text).digest();
  const clientNonce = `r=${randomBytes(24).toString("hex")}`;
  const bare = `n=${username.replaceAll("=", "=3D").replaceAll(",", "=2C")},${clientNonce}`;
  const serverFirst = await send(`n,,${bare}`, false);
  const [nonce = "", salt = "", count = ""] = serverFirst.split(",", 3);
  if (!nonce.startsWith(clientNonce)) throw failure("the server changed the SCRAM nonce");
  // Too few iterations would make the proof easy to crack, and too many would stall the client.
  const iterations = Number.parseInt(count.slice(2), 10);
  if (!(iterations >= scramIterations.min && iterations <= scramIterations.max))
    throw failure(`the server requested ${iterations} SCRAM iterations`);
  const salted = await saltPassword(mechanism, password, {
    salt: Buffer.from(salt.slice(2), "base64"),
    iterations,
  });
  const withoutProof = `c=${btoa("n,,")},${nonce}`;
  const transcript = `${bare},${serverFirst},${withoutProof}`;
  const clientKey = hmac(salted, "Client Key");
  const signature = hmac(createHash(mechanism.hash).update(clientKey).digest(), transcript);
  const proof = Buffer.from(clientKey.map((byte, i) => byte ^ signature.readUInt8(i)));
  const serverFinal = await send(`${withoutProof},p=${proof.toString("base64")}`, true);
  const [verifier] = serverFinal.split(",", 1);
  if (verifier !== `v=${hmac(hmac(salted, "Server Key"), transcript).toString("base64")}`)
    throw failure("the server's SCRAM signature is invalid");
}

function failure(message: string): KafkaError {
  return new KafkaError(ErrorCode.SASL_AUTHENTICATION_FAILED, "", message);
}
