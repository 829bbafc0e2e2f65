// The result of authenticating a client.

import { anonymous } from "../../../base/principals.ts";
import { isWrite } from "../../../core/node/node.ts";

export interface Identity {
  /** In Kafka's `User:name` form. */
  readonly principal: string;
  /** A SASL mechanism or an HTTP scheme. Null if the client did not log in. */
  readonly mechanism: string | null;
  /** Unix ms at which the token or certificate expires; infinite for a password. */
  readonly expiresAt: number;
  /** False once that has expired or the user has been deleted. */
  isValid(): boolean;
  /** For a plain password: false once it has been changed, which does not end the login. */
  isPasswordCurrent?(): boolean;
}

export const anonymousIdentity: Identity = {
  principal: anonymous,
  mechanism: null,
  expiresAt: Number.POSITIVE_INFINITY,
  isValid: () => true,
};

/** A login that nothing but time ends. */
export function expiringIdentity(
  principal: string,
  mechanism: string,
  expiresAt: number,
): Identity {
  return { principal, mechanism, expiresAt, isValid: () => Date.now() < expiresAt };
}

export interface LoginFailure {
  /**
   * - `rejected`: the credentials are wrong.
   * - `throttled`: they were not checked in time, because their address has failed too often.
   * - `unavailable`: the credentials cannot be checked at the moment.
   */
  readonly kind: "rejected" | "throttled" | "unavailable";
  /** Safe to send to the client and to log. */
  readonly reason: string;
}

export type Login = { readonly kind: "accepted"; readonly identity: Identity } | LoginFailure;

/**
 * Whether a response must be withheld because the client's login has ended since the request. The
 * result of a write reveals nothing, and a client that misses it would repeat the write. DeleteAcls
 * is the exception: it returns the ACLs that it finds, and repeating it is harmless.
 */
export function isResponseWithheld(identity: Identity | null | undefined, api: string): boolean {
  return identity?.isValid() === false && (!isWrite(api) || api === "DeleteAcls");
}
