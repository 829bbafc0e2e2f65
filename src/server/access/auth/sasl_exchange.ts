// The server side of each SASL mechanism. An exchange is a chain of closures, so no state survives
// from one login to the next.

import {
  findScramMechanism,
  type SaslMechanism,
  type ScramMechanism,
} from "../../../contracts/access/sasl.ts";
import { type Authenticator, invalidCredentials, type LoginAttempt } from "./authenticator.ts";
import type { Login } from "./identity.ts";
import { parseClientFirst, parseGs2Header, ScramChallenge } from "./scram.ts";

/** Processes the client's next message. See `LoginAttempt.requestBytes`. */
export type SaslExchange = (message: string, requestBytes: number) => Promise<SaslStep>;

type SaslStep =
  | { readonly kind: "challenge"; readonly message: string; readonly next: SaslExchange }
  | { readonly kind: "done"; readonly message: string; readonly login: Login };

export function startExchange(
  authenticator: Authenticator,
  mechanism: SaslMechanism,
  clientAddress: string,
): SaslExchange {
  const attempt = { clientAddress, mechanism, user: "" };
  const scramMechanism = findScramMechanism(mechanism);
  if (scramMechanism !== undefined) return scram(authenticator, attempt, scramMechanism);
  return mechanism === "PLAIN"
    ? plain(authenticator, attempt)
    : oauthBearer(authenticator, attempt);
}

function done(login: Login, message = ""): SaslStep {
  return { kind: "done", message, login };
}

function malformed(authenticator: Authenticator, attempt: LoginAttempt): SaslStep {
  const reason = `malformed ${attempt.mechanism} message, or an authorization ID of another user`;
  return done(authenticator.record(attempt, { kind: "rejected", reason }));
}

/** Source: RFC 5802. */
function scram(
  authenticator: Authenticator,
  unnamed: LoginAttempt,
  mechanism: ScramMechanism,
): SaslExchange {
  return async (clientFirst) => {
    const first = parseClientFirst(clientFirst);
    if (first === null) return malformed(authenticator, unnamed);
    const attempt = { ...unnamed, user: first.user };
    // Looked up in both rounds, because the password may change in between.
    const credential = () => authenticator.credentialOf(first.user, mechanism);
    const challenge = new ScramChallenge(mechanism, first, credential());
    const next: SaslExchange = async (clientFinal, requestBytes) => {
      let serverFinal = "";
      const login = await authenticator.checkProof({ ...attempt, requestBytes }, () => {
        serverFinal = challenge.verify(clientFinal, credential()) ?? "";
        return serverFinal === "" ? invalidCredentials : authenticator.loginOf(attempt, mechanism);
      });
      return done(login, serverFinal);
    };
    return { kind: "challenge", message: challenge.serverFirst, next };
  };
}

/** Source: RFC 4616. */
function plain(authenticator: Authenticator, attempt: LoginAttempt): SaslExchange {
  return async (message, requestBytes) => {
    const [authorizationId, user, password, extra] = message.split("\0", 4);
    if (!user || !password || extra !== undefined || (authorizationId && authorizationId !== user))
      return malformed(authenticator, attempt);
    return done(await authenticator.checkPassword({ ...attempt, user, requestBytes }, password));
  };
}

/** Source: RFC 7628. Extensions (KIP-342) are ignored. */
function oauthBearer(authenticator: Authenticator, attempt: LoginAttempt): SaslExchange {
  const prefix = "auth=bearer ";
  return async (message, requestBytes) => {
    const [header = "", ...pairs] = message.split("\u0001", 64);
    const [flag, id] = header.split(",", 2);
    const user = parseGs2Header(flag, id);
    const pair = pairs.find((each) => each.slice(0, prefix.length).toLowerCase() === prefix);
    if (user === null || pair === undefined) return malformed(authenticator, attempt);
    const token = pair.slice(prefix.length).trim();
    return done(await authenticator.checkToken({ ...attempt, user, requestBytes }, token));
  };
}
