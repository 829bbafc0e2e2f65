// Signed links, which let a stranger read one topic, one key of it, or the outcome of one job, for a limited time (ADR 170).
//
// A link's token is a JWT (RFC 7519) with an HS256 signature, and the cluster stores nothing for it.
// The HMAC key has three parts, and a change of any of them ends the link:
//
// - the random key in the metadata, which an operator can replace;
// - the cluster secret, so that a copy of the metadata is not enough to forge links;
// - the maker's SCRAM credentials, if the maker has logged in with a password.

import { anonymous, linkPrincipalOf } from "../../../base/principals.ts";
import type { ScramCredential } from "../../../contracts/access/sasl.ts";
import type { ClusterImage } from "../../../core/metadata/metadata.ts";
import type { Identity, LoginFailure } from "./identity.ts";

/** What a link allows to be read. Without a `key`, it allows all records of the topic. */
export interface LinkScope {
  readonly topic: string;
  readonly key?: string | undefined;
  /** With this, it allows no records, and only the state, progress and result of one ID (ADR 170). */
  readonly job?: { readonly group: string; readonly id: string } | undefined;
}

/** The identity of a link's holder. */
export interface Link extends Identity {
  readonly kind: "link";
  readonly scope: LinkScope;
}

interface Claims extends LinkScope {
  /** The cluster ID. */
  readonly iss: string;
  /** The maker's user name. */
  readonly sub: string;
  /** Unix seconds. */
  readonly exp: number;
  /** `LinkKey.generation` */
  readonly gen: number;
  /** Whether the maker's credentials are part of the HMAC key. */
  readonly pwd: boolean;
}

const algorithm = "HS256";
const passwordSchemes: readonly (string | null)[] = ["Basic", "Session"];
const invalid: LoginFailure = { kind: "rejected", reason: "the link is invalid or has ended" };
const keyNotApplied: LoginFailure = {
  kind: "unavailable",
  reason: "this node does not have the link's signing key yet",
};

/** Loaded on first use. */
const loadJose = () => import("jose");
let jose: ReturnType<typeof loadJose> | undefined;

export class Links {
  readonly #image: Pick<ClusterImage, "linkKey" | "clusterId" | "users">;
  readonly #clusterSecrets: () => readonly string[];

  /** The first cluster secret signs, and all verify, so that links work during a rotation. */
  constructor(
    image: Pick<ClusterImage, "linkKey" | "clusterId" | "users">,
    clusterSecrets: () => readonly string[],
  ) {
    this.#image = image;
    this.#clusterSecrets = clusterSecrets;
  }

  get hasKey(): boolean {
    return this.#image.linkKey.generation > 0;
  }

  /**
   * Returns a token, and its end in Unix ms, which is never after the end of the maker's login. Returns
   * null if that login or its password has ended. Requires `hasKey`.
   */
  async sign(maker: Identity, scope: LinkScope, lifetimeMs: number) {
    const { SignJWT } = await (jose ??= loadJose());
    if (!maker.isValid() || maker.isPasswordCurrent?.() === false) return null;
    const claims = {
      iss: this.#image.clusterId,
      sub: maker.principal.slice("User:".length),
      exp: Math.min(
        Math.ceil((Date.now() + lifetimeMs) / 1000),
        Math.floor(maker.expiresAt / 1000),
      ),
      gen: this.#image.linkKey.generation,
      pwd: passwordSchemes.includes(maker.mechanism),
      topic: scope.topic,
      key: scope.key,
      job: scope.job,
    } satisfies Claims;
    const key = this.#hmacKeyOf(this.#credentialsOf(claims), this.#secrets[0] ?? "");
    const token = await new SignJWT(claims).setProtectedHeader({ alg: algorithm }).sign(key);
    return { token, expiresAt: claims.exp * 1000 };
  }

  /** A listener that requires a login rejects the links that were made without one. */
  async verify(token: string, requiresLogin: boolean): Promise<Link | LoginFailure> {
    const { decodeJwt, jwtVerify, errors } = await (jose ??= loadJose());
    const toNull = (error: unknown): null => {
      if (error instanceof errors.JOSEError) return null;
      throw error;
    };
    // Until the signature is checked, the claims only select the key.
    const claims = await Promise.try(() => decodeJwt<Claims>(token)).catch(toNull);
    const { clusterId, linkKey } = this.#image;
    if (claims?.iss !== clusterId) return invalid;
    if (claims.gen === linkKey.generation + 1) return keyNotApplied;
    if (!this.hasKey || (requiresLogin && claims.sub === anonymous.slice("User:".length)))
      return invalid;
    const credentials = this.#credentialsOf(claims);
    for (const secret of this.#secrets) {
      const key = this.#hmacKeyOf(credentials, secret);
      if ((await jwtVerify(token, key, { algorithms: [algorithm] }).catch(toNull)) === null)
        continue;
      const link = this.#linkOf(claims, credentials, secret);
      return link.isValid() ? link : invalid;
    }
    return invalid;
  }

  /** A closure inside `verify` would keep the token, and the URL around it, alive. */
  #linkOf(claims: Claims, signedWith: readonly ScramCredential[], secret: string): Link {
    let credentials = signedWith;
    const expiresAt = claims.exp * 1000;
    const isValid = (): boolean => {
      const current = this.#credentialsOf(claims);
      // This runs for every delivery, and a metadata snapshot replaces the array with an equal one.
      if (current !== credentials && Bun.deepEquals(current, credentials)) credentials = current;
      return (
        current === credentials &&
        Date.now() < expiresAt &&
        this.#image.linkKey.generation === claims.gen &&
        this.#secrets.includes(secret)
      );
    };
    const scope = { topic: claims.topic, key: claims.key, job: claims.job };
    const principal = linkPrincipalOf(claims.sub);
    return { kind: "link", scope, principal, mechanism: "Link", expiresAt, isValid };
  }

  /** A single node needs no cluster secret. */
  get #secrets(): readonly string[] {
    const secrets = this.#clusterSecrets();
    return secrets.length > 0 ? secrets : noSecret;
  }

  #credentialsOf({ sub, pwd }: Claims): readonly ScramCredential[] {
    return (pwd && this.#image.users.get(sub)?.credentials) || noCredentials;
  }

  #hmacKeyOf(credentials: readonly ScramCredential[], clusterSecret: string): Uint8Array {
    const serverKeys = credentials.map(({ serverKey }) => serverKey.toBase64());
    return Buffer.from(JSON.stringify([this.#image.linkKey.secret, clusterSecret, serverKeys]));
  }
}

const noSecret = [""];
const noCredentials: readonly ScramCredential[] = [];
