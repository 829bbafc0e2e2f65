// Checks passwords and tokens for all listeners, and limits what a client can cost before it has
// logged in. Every attempt ends in `conclude`, which applies the failure limits.

import { createHmac, randomBytes } from "node:crypto";
import { AddressBudget } from "../../../limits/address_budget.ts";
import { elementAt } from "../../../base/arrays.ts";
import { assert } from "../../../base/assert.ts";
import { Budget, type Claim } from "../../../limits/budget.ts";
import {
  gatewayRequestBytes,
  loginFailureDelayMs,
  loginFailuresPerAddress,
  loginFailuresPerUser,
  loginsPendingMax,
  userNameCharsMax,
} from "../../../limits/limits.ts";
import type { SingleSignOn } from "../../../contracts/access/console_login.ts";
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
import { FailureLimiter } from "./failure_limiter.ts";
import { HashQueue } from "./hash_queue.ts";
import { expiringIdentity, type Identity, type Login, type LoginFailure } from "./identity.ts";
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

/** Runs an expensive check when the client's address has its turn. */
type InTurn = <T>(check: () => Promise<T>) => Promise<T | LoginFailure>;

export interface AuthenticatorOptions {
  readonly users: Pick<ClusterImage["users"], "get" | "incarnationOf">;
  /** Of all listeners. */
  readonly mechanisms: readonly SaslMechanism[];
  readonly oidc: OidcConfig | null;
  /** Determines the salts of unknown users. A client can test guesses offline, so it must be random. */
  readonly decoySecret: () => string;
  /** The `logins` pool. */
  readonly memory: Budget;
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
const throttled: LoginFailure = { kind: "throttled", reason: "too many failed logins" };
const overloaded: LoginFailure = { kind: "unavailable", reason: "too many logins are in progress" };
/** Bounds how long a token works after the issuer has withdrawn its signing key. */
const cacheMs = 60_000;
/** Of all clients together. Each holds the data thread for a few milliseconds. */
const immediateHashes = { burst: 8, perSecond: 4 } as const;

interface CachedLogin {
  /** A promise while the check is pending. */
  login: Login | Promise<Login>;
  /** The user's state when the check began. A new password invalidates the entry. */
  readonly user: unknown;
  readonly until: number;
  /** Its place in the cache, once the login has been accepted. */
  place?: Claim;
}

export class Authenticator {
  readonly #options: AuthenticatorOptions;
  readonly #byAddress = new FailureLimiter(loginFailuresPerAddress);
  /** By address and user, so that one misconfigured client does not lock out its whole host. */
  readonly #byUser = new FailureLimiter(loginFailuresPerUser);
  /** Pending and successful checks by keyed hash, because HTTP repeats them with every request. */
  readonly #cache = new Map<string, CachedLogin>();
  /** By principal, so that one user's tokens cannot evict the passwords of the others. */
  readonly #cachePlaces: Budget;
  #sweepAt = 0;
  readonly #cacheKey = randomBytes(32);
  /** Counts the checks in progress by address. */
  readonly #pending = new AddressBudget(loginsPendingMax);
  readonly #hashes = new HashQueue();
  /** Counts the named attempts that were not in the cache, by address and user. See `#isGuessing`. */
  readonly #cacheMisses = new FailureLimiter(loginFailuresPerUser);
  /** The credentials that were counted there in the last second. A repetition is not another guess. */
  readonly #missedKeys = new FailureLimiter({ burst: 1, perSecond: 1 });
  readonly #immediateHashes = new FailureLimiter(immediateHashes);
  /**
   * The credentials that plain passwords are checked against. Kafka's tools change one mechanism at a
   * time, so that of a disabled one may have an old password.
   */
  readonly #passwordMechanisms: readonly ScramMechanism[];
  #tokens: Promise<TokenVerifier> | null = null;

  constructor(options: AuthenticatorOptions) {
    this.#options = options;
    this.#cachePlaces = new Budget(options.cachedMax);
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

  /** The login of a user that has proved its password. Pass it to `conclude`. */
  loginOf(attempt: LoginAttempt, { code }: ScramMechanism): Extract<Login, { kind: "accepted" }> {
    // The name is a slice of the client's message, which has its password or a nonce of 2 KB.
    const [user, mechanism] = [copyOf(attempt.user), attempt.mechanism];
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

  /** Checks a plain password against the user's SCRAM credential. */
  checkPassword(attempt: LoginAttempt, password: string): Promise<Login> {
    return this.#check(attempt, password, (inTurn) =>
      inTurn(async () => {
        const mechanism = this.#mechanismOf(attempt.user);
        const credential = this.credentialOf(attempt.user, mechanism);
        // The user may be replaced while the password is being hashed.
        const identity = this.#passwordIdentity(attempt, mechanism, credential.storedKey);
        const isValid = await isPasswordValid(mechanism, credential, password);
        return isValid && identity.isPasswordCurrent()
          ? { kind: "accepted", identity }
          : invalidCredentials;
      }),
    );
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
    const key = this.#keyOf(attempt, secret);
    if (this.#isThrottled(attempt, attempt.user || key) || this.#isGuessing(attempt)) return null;
    const now = performance.now();
    const user = this.#options.users.get(attempt.user);
    const entry = this.#cache.get(key);
    const cached = entry?.user === user && now <= (entry?.until ?? 0) ? entry?.login : undefined;
    if (cached !== undefined && !(cached instanceof Promise))
      return cached.kind === "accepted" && cached.identity.isValid() ? cached.identity : null;
    if (cached === undefined) this.#countMiss(attempt, key);
    if (attempt.mechanism !== "Basic" || this.#immediateHashes.isThrottled("", now)) return null;
    this.#immediateHashes.add("", now);
    const mechanism = this.#mechanismOf(attempt.user);
    const credential = this.credentialOf(attempt.user, mechanism);
    if (!isPasswordValidSync(mechanism, credential, secret)) {
      // The request may be evicted before its own check counts the guess.
      this.conclude(attempt, invalidCredentials, attempt.user || key);
      return null;
    }
    const identity = this.#passwordIdentity(attempt, mechanism, credential.storedKey);
    const login = { kind: "accepted", identity } as const;
    this.#forget(key, entry);
    this.#remember(key, Promise.resolve(login), user, Infinity).login = login;
    return identity;
  }

  #keyOf({ mechanism, user }: LoginAttempt, secret: string): string {
    const text = JSON.stringify([mechanism, user, secret]);
    return createHmac("sha256", this.#cacheKey).update(text).digest("base64");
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
  checkToken(attempt: LoginAttempt, token: string): Promise<Login> {
    return this.#check(attempt, token, async (inTurn, eviction) => {
      const result = await (await this.#verifier()).verify(token, inTurn, eviction);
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
    return this.#check(attempt, token, () => {
      const { users } = this.#options;
      const { user, expiresAt } = claimsOf(token);
      const credentials = users.get(user)?.credentials;
      // A decoy takes as long, so the response time does not reveal whether the user exists.
      const decoys = scramMechanisms.map((each) => this.credentialOf(user, each));
      const key = this.#sessionKeys.find((each) =>
        isSignedWith(token, credentials ?? decoys, each),
      );
      if (key === undefined || credentials === undefined)
        return Promise.resolve({ kind: "rejected", reason: "the session has ended" });
      return Promise.resolve(this.#sessionLogin(user, expiresAt, credentials, key));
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
      Bun.deepEquals(users.get(user)?.credentials, credentials);
    const identity = { principal: `User:${user}`, mechanism: "Session", expiresAt, isValid };
    return { kind: "accepted", identity };
  }

  async #check(
    attempt: LoginAttempt,
    secret: string,
    verify: (inTurn: InTurn, eviction: AbortSignal) => Promise<Login>,
  ): Promise<Login> {
    const key = this.#keyOf(attempt, secret);
    // A token has no claimed user. Its failures count against the token, not against other tokens.
    const subject = attempt.user || key;
    if (this.#isThrottled(attempt, subject)) return this.conclude(attempt, throttled);
    const user = this.#options.users.get(attempt.user);
    let entry = this.#cache.get(key);
    const isGuessing = this.#isGuessing(attempt);
    if (
      entry === undefined ||
      entry.user !== user ||
      entry.until < performance.now() ||
      (isGuessing && !(entry.login instanceof Promise))
    ) {
      if (!isGuessing) this.#countMiss(attempt, key);
      if (!this.#pending.makeRoom(attempt.clientAddress, 1))
        return this.conclude(attempt, overloaded);
      this.#forget(key, entry);
      this.#forgetExpired();
      const eviction = new AbortController();
      const address = this.#pending.addressGroupOf(attempt.clientAddress);
      const claim = { budget: this.#pending, address, amount: 1 };
      const inTurn: InTurn = (check) =>
        this.#hashes.run(address, eviction.signal, async () =>
          // The attempts before this one may have failed in the meantime.
          this.#isThrottled(attempt, subject) ? throttled : check(),
        );
      const login = holdUntil(verify(inTurn, eviction.signal), claim, () => eviction.abort());
      // A password is not hashed again, because the requests that wait for that can be evicted.
      const until = attempt.mechanism === "Basic" ? Infinity : performance.now() + cacheMs;
      entry = this.#remember(key, login, user, until);
    }
    let login =
      entry.login instanceof Promise
        ? ((await this.#wait(attempt, entry.login)) ?? overloaded)
        : entry.login;
    if (login.kind === "accepted" && !login.identity.isValid()) {
      login = { kind: "rejected", reason: "the credentials have expired" };
      this.#forget(key, entry);
    }
    return this.conclude(attempt, login, subject);
  }

  /**
   * A guess that waits for its hash or is evicted has not failed. A quick response from the cache would
   * therefore reveal the right one among any number of them.
   */
  #isGuessing(attempt: LoginAttempt): boolean {
    const key = userKey(attempt, attempt.user);
    return attempt.user !== "" && this.#cacheMisses.isThrottled(key, performance.now());
  }

  #countMiss(attempt: LoginAttempt, key: string): void {
    const now = performance.now();
    if (attempt.user === "" || this.#missedKeys.isThrottled(key, now)) return;
    this.#missedKeys.add(key, now);
    this.#cacheMisses.add(userKey(attempt, attempt.user), now);
  }

  /** Closures inside `#check` would keep the secret alive, which a client can pad. */
  #remember(
    key: string,
    login: Promise<Login | null>,
    user: CachedLogin["user"],
    until: number,
  ): CachedLogin {
    const entry: CachedLogin = {
      login: login.then((result) => {
        if (result?.kind !== "accepted") this.#forget(key, entry);
        else if (this.#cache.get(key) === entry) {
          const evict = (): void => this.#forget(key, entry);
          entry.place = this.#cachePlaces.claim(result.identity.principal, evict);
          entry.place.resize(1);
        }
        return (entry.login = result ?? overloaded);
      }),
      user,
      until,
    };
    this.#cache.set(key, entry);
    return entry;
  }

  /** Otherwise the users that have left would fill the cache, and those with two logins would lose one. */
  #forgetExpired(): void {
    const now = performance.now();
    if (now < this.#sweepAt) return;
    this.#sweepAt = now + cacheMs;
    for (const [key, entry] of this.#cache) if (entry.until < now) this.#forget(key, entry);
  }

  #forget(key: string, entry: CachedLogin | undefined): void {
    entry?.place?.resize(0);
    if (this.#cache.get(key) === entry) this.#cache.delete(key);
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

  /**
   * Records an attempt and returns what the client may learn about it. The limits apply after the
   * check as well as before it, or a client could evade them by guessing in parallel.
   */
  conclude(attempt: LoginAttempt, checked: Login, subject = attempt.user): Login {
    const login = this.#isThrottled(attempt, subject) ? throttled : checked;
    if (login.kind === "rejected") {
      this.#byAddress.add(attempt.clientAddress, performance.now());
      this.#byUser.add(userKey(attempt, subject), performance.now());
    }
    this.#options.onLogin({ ...attempt, user: attempt.user.slice(0, userNameCharsMax) }, login);
    return login;
  }

  #isThrottled(attempt: LoginAttempt, subject: string): boolean {
    const now = performance.now();
    return (
      this.#byAddress.isThrottled(attempt.clientAddress, now) ||
      this.#byUser.isThrottled(userKey(attempt, subject), now)
    );
  }
}

/** A closure inside `checkToken` would keep the token alive for as long as the login is cached. */
function tokenLogin(user: string, mechanism: string, expiresAt: number): Login {
  return { kind: "accepted", identity: expiringIdentity(`User:${user}`, mechanism, expiresAt) };
}

/** Holds a claim until `event` settles. Resolves to null as soon as the claim is evicted. */
export function holdUntil<T>(
  event: Promise<T>,
  { budget, address, amount }: { budget: Budget; address: string; amount: number },
  onEvict?: () => void,
): Promise<T | null> {
  const { promise, resolve, reject } = Promise.withResolvers<T | null>();
  const claim = budget.claim(address, () => {
    onEvict?.();
    resolve(null);
  });
  claim.resize(amount);
  event.finally(() => claim.resize(0)).then(resolve, reject);
  return promise;
}

function userKey({ clientAddress }: LoginAttempt, subject: string): string {
  return `${clientAddress} ${subject.slice(0, userNameCharsMax)}`;
}
