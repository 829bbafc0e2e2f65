// Checks passwords and tokens for all listeners. An attempt that is not in the cache waits in the
// `LoginQueue`, and is charged to its address in the `logins` pool meanwhile.

import { createHmac, randomBytes } from "node:crypto";
import { elementAt } from "../../../base/arrays.ts";
import { assert } from "../../../base/assert.ts";
import type { AddressBudget } from "../../../limits/address_budget.ts";
import {
  gatewayRequestBytes,
  loginFailureDelayMs,
  loginWaitMsMax,
  userNameCharsMax,
} from "../../../limits/limits.ts";
import type { SingleSignOn } from "../../../contracts/access/console_login.ts";
import { hasSessionEnded } from "../../../contracts/access/ended_sessions.ts";
import {
  type SaslMechanism,
  type ScramCredential,
  type ScramMechanism,
  scramMechanisms,
} from "../../../contracts/access/sasl.ts";
import type { ClusterImage } from "../../../core/metadata/metadata.ts";
import { copyOf } from "../../../text/abbreviate.ts";
import type { OidcConfig } from "../../config/security.ts";
import type { Log } from "../../observability/log.ts";
import { RateLimiter } from "../quotas/rate_limiter.ts";
import { expiringIdentity, type Identity, type Login, type LoginFailure } from "./identity.ts";
import { type Guess, LoginQueue } from "./login_queue.ts";
import type { TokenVerifier } from "./oidc.ts";
import { decoyCredential, isPasswordValid, isPasswordValidSync } from "./scram.ts";
import { claimsOf, isSignedWith, sessionLifetimeMs, signSession } from "./session_token.ts";

export interface LoginAttempt {
  readonly clientAddress: string;
  readonly mechanism: string;
  /** The name that the client claims, or "" if it is not known. */
  readonly user: string;
  /** The memory that the request holds while it waits, if that is more than usual. */
  readonly requestBytes?: number;
}

type WaitingRequest = Pick<LoginAttempt, "clientAddress" | "requestBytes">;

type KeyedGuess = Guess & { readonly key: string };
type Check = () => Login | Promise<Login>;

export interface AuthenticatorOptions {
  readonly users: Pick<ClusterImage["users"], "get" | "incarnationOf">;
  /** Of all listeners. */
  readonly mechanisms: readonly SaslMechanism[];
  readonly oidc: OidcConfig | null;
  /** Determines the salts of unknown users. A client can test guesses offline, so it must be random. */
  readonly decoySecret: () => string;
  /** The `logins` pool. */
  readonly memory: AddressBudget;
  /** Logins that are remembered, at up to 1.4 KB each outside that pool. */
  readonly cachedMax: number;
  /** The first signs session tokens, and all verify them, so that they work during a rotation. */
  readonly clusterSecrets: () => readonly string[];
  readonly log: Pick<Log, "warn">;
  readonly onLogin: (attempt: LoginAttempt, login: Login) => void;
}

export const invalidCredentials: LoginFailure = {
  kind: "rejected",
  reason: "invalid user name or password",
};
const expired: LoginFailure = { kind: "rejected", reason: "the credentials have expired" };
const throttled: LoginFailure = {
  kind: "throttled",
  reason:
    "too many logins from this address have failed; correct the credentials of its other clients",
};
const overloaded: LoginFailure = { kind: "unavailable", reason: "too many logins are in progress" };
/** Bounds how long a token works after the issuer has withdrawn its signing key. */
const cacheMs = 60_000;
/** For `identifyNow`, of all clients together. Each holds the data thread for a few milliseconds. */
const immediateHashes = { burstMs: 2000, perSecond: 4 } as const;

interface CachedLogin {
  readonly identity: Identity;
  /** The user's state when the check began. A new password invalidates the entry. */
  readonly user: unknown;
  readonly until: number;
}

export class Authenticator {
  readonly #options: AuthenticatorOptions;
  readonly #queue = new LoginQueue();
  /** Accepted logins by keyed hash, oldest first, because HTTP repeats them with every request. */
  readonly #cache = new Map<string, CachedLogin>();
  readonly #cacheKey = randomBytes(32);
  readonly #immediateHashes = new RateLimiter(immediateHashes.burstMs, () => performance.now());
  /**
   * The credentials that plain passwords are checked against. Kafka's tools change one mechanism at a
   * time, so that of a disabled one may have an old password.
   */
  readonly #passwordMechanisms: readonly ScramMechanism[];
  #tokens: Promise<TokenVerifier> | null = null;

  constructor(options: AuthenticatorOptions) {
    this.#options = options;
    const enabled = scramMechanisms.filter(({ name }) => options.mechanisms.includes(name));
    this.#passwordMechanisms = enabled.length > 0 ? enabled : scramMechanisms;
  }

  /** The random part keeps a user from testing guesses of the secret against its own token. */
  get #sessionKeys(): readonly [string, ...string[]] {
    const [first = "", ...rest] = this.#options.clusterSecrets();
    const keyOf = (secret: string): string => `${secret} ${this.#options.decoySecret()}`;
    return [keyOf(first), ...rest.map(keyOf)];
  }

  /** Returns a decoy that matches no password if the user has no such credential. */
  credentialOf(name: string, mechanism: ScramMechanism): ScramCredential {
    const { users, decoySecret } = this.#options;
    const decoy = decoyCredential(mechanism, name, decoySecret());
    return users.get(name)?.credentials.find((each) => each.mechanism === mechanism.code) ?? decoy;
  }

  /** The login of a user that has proved its password. */
  loginOf(attempt: LoginAttempt, { code }: ScramMechanism): Extract<Login, { kind: "accepted" }> {
    // The name is a slice of the client's message, which has its password or a nonce of 2 KB.
    const user = copyOf(attempt.user);
    const mechanism = attempt.mechanism;
    const { users } = this.#options;
    const incarnation = users.incarnationOf(user, code);
    const isValid = (): boolean =>
      incarnation !== undefined && users.incarnationOf(user, code) === incarnation;
    const expiresAt = Number.POSITIVE_INFINITY;
    return {
      kind: "accepted",
      identity: { principal: `User:${user}`, mechanism, expiresAt, isValid },
    };
  }

  /** Runs the check of a SCRAM proof once the queue allows it. */
  async checkProof(attempt: LoginAttempt, check: () => Login): Promise<Login> {
    const guess = { clientAddress: attempt.clientAddress, subject: attempt.user, key: null };
    return this.record(attempt, (await this.#enqueue(attempt, guess, check)) ?? overloaded);
  }

  /** Checks a plain password against the user's SCRAM credential. */
  checkPassword(attempt: LoginAttempt, password: string): Promise<Login> {
    return this.#check(attempt, this.#guessOf(attempt, password), async () => {
      const mechanism = this.#mechanismOf(attempt.user);
      const credential = this.credentialOf(attempt.user, mechanism);
      // The user may be replaced while the password is being hashed.
      const identity = this.#passwordIdentity(attempt, mechanism, credential.storedKey);
      const isValid = await isPasswordValid(mechanism, credential, password);
      return isValid && identity.isPasswordCurrent()
        ? { kind: "accepted", identity }
        : invalidCredentials;
    });
  }

  #mechanismOf(user: string): ScramMechanism {
    const credentials = this.#options.users.get(user)?.credentials ?? [];
    return (
      this.#passwordMechanisms.find(({ code }) =>
        credentials.some((each) => each.mechanism === code),
      ) ?? elementAt(this.#passwordMechanisms, 0)
    );
  }

  /**
   * Returns the identity of cached credentials or of a correct Basic password without waiting, or else
   * null. It tells whom to charge for a request, which must still be checked. A hash on another thread
   * would return only after this turn of the event loop had read the whole burst of requests.
   */
  identifyNow(attempt: LoginAttempt, secret: string): Identity | null {
    const guess = this.#guessOf(attempt, secret);
    if (!this.#queue.isClear(guess)) return null;
    const cached = this.#findCached(attempt, guess.key);
    if (cached !== null || attempt.mechanism !== "Basic") return cached;
    const identity = this.#hashNow(attempt, secret);
    // The request may be evicted before its own check counts the guess, and a right one would not be.
    if (identity === null) this.#queue.countFailure(guess);
    else this.#remember(attempt, guess.key, identity, this.#options.users.get(attempt.user));
    return identity;
  }

  #hashNow(attempt: LoginAttempt, password: string): Identity | null {
    if (this.#immediateHashes.delayMs("") > 0) return null;
    this.#immediateHashes.charge("", 1, immediateHashes.perSecond);
    const mechanism = this.#mechanismOf(attempt.user);
    const credential = this.credentialOf(attempt.user, mechanism);
    if (!isPasswordValidSync(mechanism, credential, password)) return null;
    return this.#passwordIdentity(attempt, mechanism, credential.storedKey);
  }

  #guessOf({ clientAddress, mechanism, user }: LoginAttempt, secret: string) {
    const text = JSON.stringify([mechanism, user, secret]);
    const key = createHmac("sha256", this.#cacheKey).update(text).digest("base64");
    return { clientAddress, subject: user || key, key };
  }

  /** A closure inside `checkPassword` would keep the password alive. */
  #passwordIdentity(attempt: LoginAttempt, mechanism: ScramMechanism, storedKey: Uint8Array) {
    const user = copyOf(attempt.user);
    return {
      ...this.loginOf(attempt, mechanism).identity,
      isPasswordCurrent: (): boolean =>
        Bun.deepEquals(this.credentialOf(user, mechanism).storedKey, storedKey),
    };
  }

  /** Checks a JWT. If the attempt names a user, the token must belong to that user. */
  async checkToken(attempt: LoginAttempt, token: string): Promise<Login> {
    const guess = this.#guessOf(attempt, token);
    const cached = this.#skipQueue(attempt, guess);
    if (cached !== null) return cached;
    const verifier = await this.#verifier();
    // Outside the queue, so that a slow issuer delays no other login.
    const key = await this.#wait(attempt, verifier.findKey(token));
    if (key === null) return this.record(attempt, overloaded);
    return this.#check(attempt, guess, async () => {
      const result = "kind" in key ? key : await verifier.verify(token, key);
      if (result.kind !== "verified") return result;
      const { user, expiresAt } = result;
      if (attempt.user !== "" && attempt.user !== user)
        return { kind: "rejected", reason: "the token belongs to another user" };
      return tokenLogin(user, attempt.mechanism, expiresAt);
    });
  }

  #verifier(): Promise<TokenVerifier> {
    const { oidc, log } = this.#options;
    assert(oidc !== null, "OAUTHBEARER requires an issuer");
    return (this.#tokens ??= import("./oidc.ts").then(
      ({ TokenVerifier }) =>
        new TokenVerifier(oidc, (error) => log.warn("oidc-issuer-unreachable", { error })),
    ));
  }

  /** Null unless the console has a client at the issuer. */
  async singleSignOn(): Promise<SingleSignOn | null> {
    const { oidc } = this.#options;
    if (oidc?.console === undefined) return null;
    const endpoints = await (await this.#verifier()).endpoints();
    return { ...oidc.console, audience: oidc.audience, endpoints };
  }

  /** Returns a token for a user that has proved its password, or null if it no longer exists. */
  startSession(user: string): { token: string; expiresAt: number } | null {
    const credentials = this.#options.users.get(user)?.credentials;
    if (credentials === undefined) return null;
    const expiresAt = Date.now() + sessionLifetimeMs;
    return {
      token: signSession({ user, expiresAt }, credentials, this.#sessionKeys[0]),
      expiresAt,
    };
  }

  checkSession(attempt: LoginAttempt, token: string): Promise<Login> {
    return this.#check(attempt, this.#guessOf(attempt, token), () => {
      const { users } = this.#options;
      const { user, expiresAt } = claimsOf(token);
      const credentials = users.get(user)?.credentials;
      // A decoy takes as long, so the response time does not reveal whether the user exists.
      const decoys = scramMechanisms.map((each) => this.credentialOf(user, each));
      const key = this.#sessionKeys.find((each) =>
        isSignedWith(token, credentials ?? decoys, each),
      );
      if (key === undefined || credentials === undefined || expiresAt <= Date.now())
        return { kind: "rejected", reason: "the session has ended" };
      return this.#sessionLogin(user, expiresAt, credentials, key);
    });
  }

  /** A closure inside `checkSession` would keep the token, and the header around it, alive. */
  #sessionLogin(
    user: string,
    expiresAt: number,
    credentials: readonly ScramCredential[],
    key: string,
  ): Login {
    const { users } = this.#options;
    const isValid = (): boolean =>
      Date.now() < expiresAt &&
      this.#sessionKeys.includes(key) &&
      !hasSessionEnded(users.get(user)?.endedSessions ?? [], expiresAt) &&
      Bun.deepEquals(users.get(user)?.credentials, credentials);
    const identity = { principal: `User:${user}`, mechanism: "Session", expiresAt, isValid };
    return { kind: "accepted", identity };
  }

  #skipQueue(attempt: LoginAttempt, guess: KeyedGuess): Login | null {
    const identity = this.#queue.isClear(guess) ? this.#findCached(attempt, guess.key) : null;
    return identity && this.record(attempt, { kind: "accepted", identity });
  }

  async #check(attempt: LoginAttempt, guess: KeyedGuess, verify: Check): Promise<Login> {
    const cached = this.#skipQueue(attempt, guess);
    if (cached !== null) return cached;
    const wasClear = this.#queue.isClear(guess);
    const login = await this.#enqueue(attempt, guess, async () => {
      const identity = this.#findCached(attempt, guess.key);
      if (identity !== null) return { kind: "accepted", identity };
      const user = this.#options.users.get(attempt.user);
      const checked = await verify();
      if (checked.kind !== "accepted") return checked;
      if (!checked.identity.isValid()) return expired;
      this.#remember(attempt, guess.key, checked.identity, user);
      return checked;
    });
    // Even without a check, the client has learned that its credentials are not in the cache.
    if (login === null && wasClear) this.#queue.countFailure(guess);
    return this.record(attempt, login ?? overloaded);
  }

  /** Resolves to null if the attempt is evicted from the `logins` pool. */
  async #enqueue(attempt: LoginAttempt, guess: Guess, check: Check): Promise<Login | null> {
    const { login, cancel } = this.#queue.add(guess, check);
    const { promise, resolve, reject } = Promise.withResolvers<Login>();
    const timer = setTimeout(resolve, loginWaitMsMax, throttled);
    login.then(resolve, reject);
    try {
      return await this.#wait(attempt, promise);
    } finally {
      clearTimeout(timer);
      cancel();
    }
  }

  #findCached(attempt: LoginAttempt, key: string): Identity | null {
    const entry = this.#cache.get(key);
    if (entry === undefined || entry.user !== this.#options.users.get(attempt.user)) return null;
    return performance.now() <= entry.until && entry.identity.isValid() ? entry.identity : null;
  }

  #remember({ mechanism }: LoginAttempt, key: string, identity: Identity, user: unknown): void {
    // A password is not hashed again, because the requests that wait for that can be evicted.
    const until = mechanism === "Basic" ? Infinity : performance.now() + cacheMs;
    this.#cache.delete(key);
    this.#cache.set(key, { identity, user, until });
    if (this.#cache.size <= this.#options.cachedMax) return;
    const [oldest = key] = this.#cache.keys();
    this.#cache.delete(oldest);
  }

  /** Delays the response to a failed login, unless the waiting requests need too much memory. */
  async delayFailure(attempt: WaitingRequest): Promise<void> {
    await this.#wait(attempt, Bun.sleep(loginFailureDelayMs));
  }

  /** One HTTP/2 connection can have hundreds of waiting requests. */
  #wait<T>({ clientAddress, requestBytes = 0 }: WaitingRequest, event: Promise<T>) {
    const amount = Math.max(gatewayRequestBytes, requestBytes);
    return holdUntil(event, { budget: this.#options.memory, address: clientAddress, amount });
  }

  /** Reports the result of an attempt to the metrics and the audit log, and returns it. */
  record(attempt: LoginAttempt, login: Login): Login {
    this.#options.onLogin({ ...attempt, user: attempt.user.slice(0, userNameCharsMax) }, login);
    return login;
  }
}

/** A closure inside `checkToken` would keep the token alive for as long as the login is cached. */
function tokenLogin(user: string, mechanism: string, expiresAt: number): Login {
  return { kind: "accepted", identity: expiringIdentity(`User:${user}`, mechanism, expiresAt) };
}

/** Holds a claim until `event` settles. Resolves to null as soon as the claim is evicted. */
export function holdUntil<T>(
  event: Promise<T>,
  { budget, address, amount }: { budget: AddressBudget; address: string; amount: number },
): Promise<T | null> {
  const { promise, resolve, reject } = Promise.withResolvers<T | null>();
  const claim = budget.claim(address, () => resolve(null));
  claim.resize(amount);
  event.finally(() => claim.resize(0)).then(resolve, reject);
  return promise;
}
