// Verifies JWT access tokens against the configured OpenID Connect issuer. Keys come only from that
// issuer; URLs and keys inside a token are ignored, and redirects are not followed.

import {
  createRemoteJWKSet,
  customFetch,
  decodeProtectedHeader,
  errors,
  type JWTPayload,
  jwtVerify,
} from "jose";
import { userNameCharsMax } from "../../../limits/limits.ts";
import type { IssuerEndpoints } from "../../../contracts/access/console_login.ts";
import { abbreviate } from "../../../text/abbreviate.ts";
import { isTrustedUrl, type OidcConfig } from "../../config/security.ts";
import type { LoginFailure } from "./identity.ts";

export type VerifiedToken =
  { readonly kind: "verified"; readonly user: string; readonly expiresAt: number } | LoginFailure;

const requestTimeoutMs = 5000;
/** Clients cannot make the node contact the issuer more often than this. */
const cooldownMs = 5000;
/** For `nbf`; Kafka's sasl.oauthbearer.clock.skew.seconds. */
const clockToleranceSeconds = 30;
/** Enough for a certificate chain. */
const headerBytesMax = 16 * 1024;
/** Of `alg` and `kid`, which jose keeps until the issuer responds. */
const keyNameCharsMax = 1024;
/** Of a claim's value in the reason for a rejection. */
const shownCharsMax = 256;
const audienceRemedy = "compare it with security.oidc.audience and audience_claim";

export class TokenVerifier {
  readonly #config: OidcConfig;
  readonly #onIssuerError: (error: string) => void;
  #keys: ReturnType<typeof createRemoteJWKSet> | null = null;
  #endpoints: IssuerEndpoints | null = null;
  /** The last discovery document that was logged as lacking them. */
  #unusable: unknown;
  /** The last request to each URL. Its result, even a failure, is reused during the cooldown. */
  readonly #requests = new Map<string, { at: number; document: Promise<unknown> }>();

  constructor(config: OidcConfig, onIssuerError: (error: string) => void) {
    this.#config = config;
    this.#onIssuerError = onIssuerError;
  }

  /** Finds the token's signing key. It does not keep the token while it waits for the issuer. */
  findKey(token: string): Promise<CryptoKey | LoginFailure> {
    try {
      return this.#findKey(keyNameOf(token)).catch(failureOf);
    } catch (error) {
      return Promise.resolve(failureOf(error));
    }
  }

  /** Checks the signature on Bun's thread pool, and then the claims. */
  verify(token: string, key: CryptoKey): Promise<VerifiedToken> {
    return this.#check(token, key).catch(failureOf);
  }

  async #check(token: string, key: CryptoKey): Promise<VerifiedToken> {
    const { issuer, audience, audienceClaim, principalClaim } = this.#config;
    const { payload, protectedHeader } = await jwtVerify(token, key, {
      issuer,
      requiredClaims: ["exp"],
      clockTolerance: clockToleranceSeconds,
    });
    if (!isAccessToken(protectedHeader.typ, payload["typ"])) {
      const types = [protectedHeader.typ, payload["typ"]].filter((each) => each !== undefined);
      return invalid(`it is not an access token: its "typ" is ${types.map(show).join(" and ")}`);
    }
    if (!valuesOf(payload, audienceClaim).includes(audience))
      return invalid(`${describeClaim(payload, audienceClaim)}; ${audienceRemedy}`);
    const user = payload[principalClaim];
    const expiresAt = Math.floor((payload.exp ?? 0) * 1000);
    if (expiresAt <= Date.now()) return expired(payload);
    if (typeof user !== "string" || user === "" || user.length > userNameCharsMax)
      return invalid(`${describeClaim(payload, principalClaim)}; it must be a user name`);
    return { kind: "verified", user, expiresAt };
  }

  async #findKey(name: KeyName): Promise<CryptoKey> {
    if (this.#keys === null) {
      const url = new URL(this.#config.jwksUrl ?? (await this.#discover()));
      this.#keys ??= createRemoteJWKSet(url, {
        cooldownDuration: cooldownMs,
        [customFetch]: async () => Response.json(await this.#get(url.href)),
      });
    }
    const { coolingDown } = this.#keys;
    try {
      return await this.#keys(name);
    } catch (error) {
      // The key may be new. Any client can start a cooldown, and a rejection is fatal for Kafka clients.
      if (!coolingDown || !(error instanceof errors.JWKSNoMatchingKey)) throw error;
      throw new IssuerError(
        "the token's key is unknown, and the OIDC issuer's keys cannot be reloaded yet",
      );
    }
  }

  /** Returns null, and logs why, if the issuer is unreachable or offers no secure code flow. */
  async endpoints(): Promise<IssuerEndpoints | null> {
    const document = this.#endpoints ? null : await this.#discovery().catch(() => null);
    if (document === null) return this.#endpoints;
    const { authorization_endpoint, token_endpoint } = document;
    const algorithms = document["id_token_signing_alg_values_supported"];
    if (!isTrusted(authorization_endpoint) || !isTrusted(token_endpoint)) {
      if (this.#unusable !== document)
        this.#onIssuerError("it has no HTTPS authorization_endpoint and token_endpoint");
      this.#unusable = document;
      return null;
    }
    return (this.#endpoints = {
      issuer: this.#config.issuer,
      authorization_endpoint,
      token_endpoint,
      id_token_signing_alg_values_supported: Array.isArray(algorithms)
        ? algorithms.map(String)
        : ["RS256"],
      authorization_response_iss_parameter_supported:
        document["authorization_response_iss_parameter_supported"] === true,
    });
  }

  /** Source: OpenID Connect Discovery 1.0, section 4. */
  async #discovery(): Promise<Readonly<Record<string, unknown>>> {
    const base = this.#config.issuer.replace(/\/$/, "");
    return Object(await this.#get(`${base}/.well-known/openid-configuration`)) as never; // proof: any object has unknown fields
  }

  async #discover(): Promise<string> {
    const url = (await this.#discovery())["jwks_uri"];
    if (isTrusted(url)) return url;
    throw new IssuerError("the OIDC issuer has no HTTPS jwks_uri; set security.oidc.jwks_url");
  }

  #get(url: string): Promise<unknown> {
    const last = this.#requests.get(url);
    if (last !== undefined && performance.now() < last.at + cooldownMs) return last.document;
    const document = download(url).catch((error: unknown) => {
      this.#onIssuerError(`${url}: ${String(error)}`);
      throw new IssuerError("the OIDC issuer is unreachable");
    });
    this.#requests.set(url, { at: performance.now(), document });
    return document;
  }
}

type KeyName = Readonly<{ alg: string; kid?: string }>;

/** Throws for a token that is not a JWT, which therefore causes no request to the issuer. */
function keyNameOf(token: string): KeyName {
  const [header = ""] = token.split(".", 1);
  if (Buffer.byteLength(header, "base64url") > headerBytesMax)
    throw new Error("the header is too long");
  const { alg, kid } = decodeProtectedHeader(token);
  if (!isShortString(alg) || !(kid === undefined || isShortString(kid)))
    throw new errors.JWSInvalid("the header names no key");
  return { alg, ...(kid !== undefined && { kid }) };
}

function isShortString(value: unknown): value is string {
  return typeof value === "string" && value.length <= keyNameCharsMax;
}

function isTrusted(url: unknown): url is string {
  return typeof url === "string" && isTrustedUrl(url);
}

/**
 * An issuer signs its other tokens with the same keys. Most declare their type in the header (RFC 8725,
 * section 3.11), and Keycloak does so in a claim.
 */
function isAccessToken(type: unknown = "JWT", claim: unknown): boolean {
  const isOther = typeof claim === "string" && /^(id|refresh|offline|logout)$/i.test(claim);
  return !isOther && typeof type === "string" && /^(application\/)?((at\+)?jwt|jose)$/i.test(type);
}

/** A claim is one value or a list. Spaces separate scopes (RFC 8693, section 4.2). */
function valuesOf(payload: JWTPayload, claim: string): readonly unknown[] {
  const value = payload[claim];
  if (Array.isArray(value)) return value;
  return claim === "scope" && typeof value === "string" ? value.split(" ") : [value];
}

class IssuerError extends Error {}

async function download(url: string): Promise<unknown> {
  const signal = AbortSignal.timeout(requestTimeoutMs);
  const response = await fetch(url, { redirect: "error", signal });
  if (!response.ok) throw new Error(`status ${response.status}`);
  return response.json();
}

function invalid(cause: string): LoginFailure {
  return { kind: "rejected", reason: `invalid token: ${cause}` };
}

function show(value: unknown): string {
  return value === undefined ? "missing" : abbreviate(JSON.stringify(value), shownCharsMax);
}

/** Only for a payload whose signature is valid, so that strangers cannot choose what is logged. */
function describeClaim(payload: JWTPayload, claim: string): string {
  return `its "${claim}" claim is ${show(payload[claim])}`;
}

function expired(payload: JWTPayload): LoginFailure {
  return invalid(`it has expired: ${describeClaim(payload, "exp")}`);
}

function failureOf(error: unknown): LoginFailure {
  if (error instanceof IssuerError) return { kind: "unavailable", reason: error.message };
  if (error instanceof errors.JWTExpired) return expired(error.payload);
  if (error instanceof errors.JWTClaimValidationFailed) {
    const remedy = error.claim === "iss" ? "it must equal security.oidc.issuer" : error.message;
    return invalid(`${describeClaim(error.payload, error.claim)}; ${remedy}`);
  }
  return invalid("it is not a JWT signed by the issuer");
}
