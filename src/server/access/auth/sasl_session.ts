// The SASL state of one Kafka connection.
//
//   new --SaslHandshake--> exchanging --last message--> authenticated
//                              ^--------SaslHandshake (KIP-368)-----'
//
// Any failure closes the connection. Re-authentication cannot change the mechanism or the user.

import type { SaslHandshakeResponse } from "../../../../proto/kafka/17_sasl_handshake.ts";
import type { SaslAuthenticateResponse } from "../../../../proto/kafka/36_sasl_authenticate.ts";
import { assert } from "../../../base/assert.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { SaslMechanism } from "../../../contracts/access/sasl.ts";
import type { Authenticator } from "./authenticator.ts";
import type { Identity, Login } from "./identity.ts";
import { type SaslExchange, startExchange } from "./sasl_exchange.ts";

export interface SaslOptions {
  readonly authenticator: Authenticator;
  readonly mechanisms: readonly SaslMechanism[];
  /** connections.max.reauth.ms; 0 means unlimited. */
  readonly sessionMsMax: number;
}

/** A client repeats ApiVersions once if its first version was too new. */
const versionRequestsMax = 3;
/** Clients convert the lifetime to nanoseconds or to a 32-bit timer. */
const lifetimeMsMax = 2 ** 31 - 1;

export class SaslSession {
  /** Null until the first login has succeeded. */
  identity: Identity | null = null;
  readonly #options: SaslOptions;
  readonly #clientAddress: string;
  #exchange: SaslExchange | null = null;
  #isLegacy = false;
  #versionRequests = 0;
  /** Unix ms. */
  #expiresAt = 0;

  constructor(options: SaslOptions, clientAddress: string) {
    this.#options = options;
    this.#clientAddress = clientAddress;
  }

  get isExchanging(): boolean {
    return this.#exchange !== null;
  }

  /** After SaslHandshake v0, messages have no Kafka header. */
  get expectsBareMessage(): boolean {
    return this.#isLegacy && this.isExchanging;
  }

  /** Call before decoding a request. Returns the reason to close the connection, or null. */
  admit(api: string): string | null {
    if (this.isExchanging)
      return api === "SaslAuthenticate" ? null : "request during SASL exchange";
    if (api === "SaslHandshake") return null;
    if (this.identity !== null)
      return Date.now() < this.#expiresAt && this.identity.isValid() ? null : "session expired";
    this.#versionRequests += 1;
    if (api === "ApiVersions" && this.#versionRequests <= versionRequestsMax) return null;
    return this.#recordViolation("request before authentication");
  }

  #recordViolation(reason: string): string {
    const attempt = { clientAddress: this.#clientAddress, mechanism: "none", user: "" };
    this.#options.authenticator.record(attempt, { kind: "rejected", reason });
    return reason;
  }

  handshake(name: string, version: number): SaslHandshakeResponse {
    const { authenticator, mechanisms } = this.#options;
    const mechanism = mechanisms.find((each) => each === name);
    if (mechanism === undefined || name !== (this.identity?.mechanism ?? name)) {
      this.#recordViolation("unsupported SASL mechanism");
      return { errorCode: ErrorCode.UNSUPPORTED_SASL_MECHANISM, mechanisms };
    }
    this.#isLegacy = version === 0;
    this.#exchange = startExchange(authenticator, mechanism, this.#clientAddress);
    return { errorCode: ErrorCode.NONE, mechanisms };
  }

  /**
   * Resolves to null if the credentials cannot be checked now. The connection then closes without a
   * response, because clients retry after a disconnect but treat a SASL error as fatal.
   */
  async authenticate(
    message: Uint8Array,
    frameBytes: number,
  ): Promise<SaslAuthenticateResponse | null> {
    assert(this.#exchange !== null, "a SASL exchange is in progress");
    // The frame stays in memory as bytes and as text, even after a disconnect.
    const requestBytes = 3 * frameBytes;
    const step = await this.#exchange(Buffer.from(message).toString(), requestBytes);
    const authBytes = Buffer.from(step.message);
    const response = {
      errorCode: ErrorCode.NONE,
      errorMessage: null,
      authBytes,
      sessionLifetimeMs: 0,
    };
    if (step.kind === "challenge") {
      this.#exchange = step.next;
      return response;
    }
    const login = this.#requireSameUser(step.login);
    if (login.kind === "accepted")
      return { ...response, sessionLifetimeMs: this.#begin(login.identity) };
    await this.#options.authenticator.delayFailure({
      clientAddress: this.#clientAddress,
      requestBytes,
    });
    if (login.kind !== "rejected") return null;
    return {
      errorCode: ErrorCode.SASL_AUTHENTICATION_FAILED,
      errorMessage: `Authentication failed: ${login.reason}`,
      authBytes: new Uint8Array(0),
      sessionLifetimeMs: 0,
    };
  }

  #requireSameUser(login: Login): Login {
    if (login.kind !== "accepted" || this.identity === null) return login;
    if (login.identity.principal === this.identity.principal) return login;
    return { kind: "rejected", reason: this.#recordViolation("re-authentication as another user") };
  }

  /** Returns the session's lifetime in ms, or 0 if it is unlimited. */
  #begin(identity: Identity): number {
    const { sessionMsMax } = this.#options;
    const now = Date.now();
    this.identity = identity;
    this.#exchange = null;
    this.#expiresAt =
      sessionMsMax > 0 ? Math.min(identity.expiresAt, now + sessionMsMax) : identity.expiresAt;
    if (!Number.isFinite(this.#expiresAt)) return 0;
    return Math.max(1, Math.min(this.#expiresAt - now, lifetimeMsMax));
  }
}
