// Settings and logins for nodes that require authentication. The SCRAM client here shares no code
// with src/.

import { createHash, createHmac, pbkdf2Sync, randomUUID } from "node:crypto";
import { Client } from "../../../src/client/client.ts";
import { BodyWriter, type Connection } from "../kafka/connection.ts";

export interface User {
  readonly username: string;
  readonly password: string;
}

export const admin: User = { username: "admin", password: "password-of-admin" };

/** SCRAM and HTTP Basic without TLS, which loopback allows. */
export const saslSettings = {
  "security.authentication": "SCRAM-SHA-256,SCRAM-SHA-512",
  "security.super_users": "User:admin",
  "security.bootstrap_password": admin.password,
};

export function basic({ username, password }: User): { authorization: string } {
  return { authorization: `Basic ${Buffer.from(`${username}:${password}`).toString("base64")}` };
}

/** Creates a user on a plaintext listener, as `admin`. */
export async function createUser(
  { address }: { readonly address: string },
  username: string,
): Promise<User> {
  const password = `password-of-${username}`;
  await using client = new Client({
    bootstrap: [address],
    sasl: { mechanism: "SCRAM-SHA-256", ...admin },
  });
  await client.admin.users.setPassword(username, password);
  return { username, password };
}

export async function saslHandshake(connection: Connection, mechanism: string) {
  const response = await connection.request(17, 1, new BodyWriter().string(mechanism));
  return { error: response.int16(), mechanisms: response.array(() => response.string()) };
}

export async function saslAuthenticate(connection: Connection, message: string) {
  const response = await connection.request(36, 1, new BodyWriter().bytes(Buffer.from(message)));
  return {
    error: response.int16(),
    errorMessage: response.nullableString(),
    message: String(response.nullableBytes()),
    lifetimeMs: response.int64(),
  };
}

const saltedPasswords = new Map<string, Buffer>();

/** Returns the SCRAM-SHA-256 client-final message. `nonce` replaces the one that the server sent. */
export function scramFinal(
  password: string,
  bare: string,
  serverFirst: string,
  nonce?: string,
): string {
  const [sent, salt = "", count] = serverFirst.split(",").map((each) => each.slice(2));
  const id = `${salt} ${count} ${password}`;
  const salted =
    saltedPasswords.get(id) ??
    pbkdf2Sync(password, Buffer.from(salt, "base64"), Number(count), 32, "sha256");
  saltedPasswords.set(id, salted);
  const key = createHmac("sha256", salted).update("Client Key").digest();
  const final = `c=biws,r=${nonce ?? sent}`;
  const signature = createHmac("sha256", createHash("sha256").update(key).digest())
    .update(`${bare},${serverFirst},${final}`)
    .digest();
  return `${final},p=${Buffer.from(key.map((byte, i) => byte ^ signature.readUInt8(i))).toString("base64")}`;
}

/** Logs in with SCRAM-SHA-256 and returns the session lifetime in ms. Throws on failure. */
export async function login(connection: Connection, { username, password }: User): Promise<number> {
  await saslHandshake(connection, "SCRAM-SHA-256");
  const bare = `n=${username},r=${randomUUID()}`;
  const first = await saslAuthenticate(connection, `n,,${bare}`);
  const last = await saslAuthenticate(connection, scramFinal(password, bare, first.message));
  if (last.error !== 0) throw new Error(`${last.errorMessage}`);
  return last.lifetimeMs;
}
