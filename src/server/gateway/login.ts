// Checks the Authorization header of an HTTP or gRPC request: Basic (RFC 7617), Bearer (RFC 6750), or
// Session, for a token from POST /v1/sessions.

import { unmapAddress } from "../../base/address.ts";
import { NameSet } from "../../base/name_map.ts";
import type { Identity, Login } from "../access/auth/identity.ts";
import type { SaslOptions } from "../access/auth/sasl_session.ts";
import { Problem } from "./problems.ts";

/**
 * Any password mechanism of the listener enables Basic and Session, and OAUTHBEARER enables Bearer.
 * `overheadBytes` is the memory of the request besides its credentials, if that is more than usual.
 */
export async function authenticate(
  { authenticator, mechanisms }: SaslOptions,
  headers: Headers,
  address: string,
  overheadBytes = 0,
): Promise<Identity | Problem> {
  const schemes = [
    ...new NameSet(mechanisms.map((each) => (each === "OAUTHBEARER" ? "Bearer" : "Basic"))),
  ];
  const [name = "", value = ""] = (headers.get("authorization") ?? "").split(" ", 2);
  const accepted = [...schemes, ...(schemes.includes("Basic") ? ["Session"] : [])];
  const mechanism = accepted.find((each) => each.toLowerCase() === name.toLowerCase());
  if (mechanism === undefined) return challenge("authentication is required", schemes, headers);
  // The credentials are held as a header, decoded, and split.
  const requestBytes = overheadBytes + 3 * value.length;
  const attempt = { clientAddress: unmapAddress(address), mechanism, user: "", requestBytes };
  let login: Login;
  if (mechanism === "Bearer") {
    login = await authenticator.checkToken(attempt, value);
  } else if (mechanism === "Session") {
    login = await authenticator.checkSession(attempt, value);
  } else {
    const text = Buffer.from(value, "base64").toString();
    const colon = text.indexOf(":");
    // Without a colon the text may be a password, which must not be logged as a user name.
    const user = text.slice(0, Math.max(colon, 0));
    login = await authenticator.checkPassword({ ...attempt, user }, text.slice(colon + 1));
  }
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
