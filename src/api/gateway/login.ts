// Checks the Authorization header of an HTTP or gRPC request: Basic (RFC 7617), Bearer (RFC 6750), or
// Session, for a token from POST /v1/sessions.

import { unmapAddress } from "../../base/address.ts";
import type { Identity, Login } from "../../server/access/auth/identity.ts";
import type { SaslOptions } from "../../server/access/auth/sasl_session.ts";
import { Problem } from "./problems.ts";

/** `identifyNow` runs outside the time slices, and HTTP/2 can repeat a long header in one byte. */
const immediateHeaderCharsMax = 4096;

function schemesOf({ mechanisms }: SaslOptions): string[] {
  return [...new Set(mechanisms.map((each) => (each === "OAUTHBEARER" ? "Bearer" : "Basic")))];
}

/** Returns null unless the header has one of the schemes. */
function credentialsOf(schemes: readonly string[], header: string, address: string, bytes = 0) {
  const [name = "", value = ""] = header.split(" ", 2);
  const accepted = [...schemes, ...(schemes.includes("Basic") ? ["Session"] : [])];
  const mechanism = accepted.find((each) => each.toLowerCase() === name.toLowerCase());
  if (mechanism === undefined) return null;
  // The credentials are held as a header, decoded, and split.
  const requestBytes = bytes + 3 * value.length;
  const attempt = { clientAddress: unmapAddress(address), mechanism, user: "", requestBytes };
  if (mechanism !== "Basic") return { attempt, secret: value };
  const text = Buffer.from(value, "base64").toString();
  const colon = text.indexOf(":");
  // Without a colon the text may be a password, which must not be logged as a user name.
  const user = text.slice(0, Math.max(colon, 0));
  return { attempt: { ...attempt, user }, secret: text.slice(colon + 1) };
}

/** See `Authenticator.identifyNow`. */
export function identifyNow(sasl: SaslOptions, headers: Headers, address: string): Identity | null {
  const header = headers.get("authorization") ?? "";
  if (header.length > immediateHeaderCharsMax) return null;
  const credentials = credentialsOf(schemesOf(sasl), header, address);
  return credentials && sasl.authenticator.identifyNow(credentials.attempt, credentials.secret);
}

/**
 * Any password mechanism of the listener enables Basic and Session, and OAUTHBEARER enables Bearer.
 * `overheadBytes` is the memory of the request besides its credentials, if that is more than usual.
 */
export async function authenticate(
  sasl: SaslOptions,
  headers: Headers,
  address: string,
  overheadBytes = 0,
): Promise<Identity | Problem> {
  const schemes = schemesOf(sasl);
  const header = headers.get("authorization") ?? "";
  const credentials = credentialsOf(schemes, header, address, overheadBytes);
  if (credentials === null) return challenge("authentication is required", schemes, headers);
  const { authenticator } = sasl;
  const { attempt, secret } = credentials;
  let login: Login;
  if (attempt.mechanism === "Bearer") login = await authenticator.checkToken(attempt, secret);
  else if (attempt.mechanism === "Session")
    login = await authenticator.checkSession(attempt, secret);
  else login = await authenticator.checkPassword(attempt, secret);
  if (login.kind === "accepted") return login.identity;
  await authenticator.delayFailure(attempt);
  if (login.kind === "rejected") return challenge(login.reason, schemes, headers);
  const slug = login.kind === "throttled" ? "login-throttled" : "busy";
  return new Problem(slug, `${login.reason}. Retry after a short delay.`, { retryable: true });
}

function challenge(reason: string, schemes: readonly string[], headers: Headers): Problem {
  const detail = `${reason}. Send valid ${schemes.join(" or ")} credentials in the Authorization header.`;
  // A script shows its own login form, and the header would make the browser open a second one.
  if (headers.has("x-requested-with")) return new Problem("unauthenticated", detail);
  const offered = schemes.map((scheme) => `${scheme} realm="pyralog"`).join(", ");
  return new Problem("unauthenticated", detail, {}, { "www-authenticate": offered });
}
