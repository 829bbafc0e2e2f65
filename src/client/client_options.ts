// The options of `new Client`, and their rules.

import {
  callback,
  checkOptions,
  fieldOf,
  flag,
  listOf,
  millisecondsFrom,
  numberFrom,
  object,
  oneOf,
  type Rule,
  secret,
  text,
} from "./arguments/arguments.ts";
import { parseAddress, type TlsOptions } from "./network/connection.ts";
import { UsageError } from "./errors.ts";
import type { SaslOptions } from "./network/sasl.ts";

export interface ClientOptions {
  /** Bootstrap servers as `host:port`, with an IPv6 host in brackets. */
  readonly bootstrap: readonly string[];
  /** Replaces the HTTP addresses that the nodes advertise, such as with a load balancer's, for `topic.link`. */
  readonly httpUrls?: readonly string[] | undefined;
  /** Kafka's client.id, shown in broker logs. Default "pyralog-client". */
  readonly clientId?: string;
  /** Time to connect and, if there are other nodes to try, for the first response. Default 5 s. */
  readonly connectTimeoutMs?: number;
  /**
   * How long a request and its response may make no progress, in addition to any long-poll wait. A transfer
   * over a slow link can take longer. Default 30 s.
   */
  readonly requestTimeoutMs?: number;
  /**
   * How long to retry while nodes are unreachable or leaders change. Default 30 s. For a consumer
   * without an end, it limits only the client's first contact with the cluster.
   */
  readonly retryMs?: number;
  /** True to connect with TLS and trust the runtime's CAs. Default false. */
  readonly tls?: boolean | TlsOptions;
  /** Credentials for a SASL listener. PLAIN requires `tls`. For mTLS, set `tls.cert` and `tls.key`. */
  readonly sasl?: SaslOptions | undefined;
}

const call = "new Client";
const clientRules = {
  bootstrap: [
    'an array of addresses, such as ["127.0.0.1:9092"]',
    (value) => listOf(text)[1](value) && fieldOf(value, "length") !== 0,
  ] satisfies Rule,
  httpUrls: listOf([
    'a URL, such as "http://127.0.0.1:8080"',
    (value) => typeof value === "string" && /^https?:\/\//i.test(value) && URL.canParse(value),
  ]),
  clientId: text,
  connectTimeoutMs: millisecondsFrom(1),
  requestTimeoutMs: millisecondsFrom(1),
  retryMs: numberFrom(0),
  tls: secret(["true, false or an object", (value) => flag[1](value) || object[1](value)]),
  sasl: secret(object),
};

const isPem = (value: unknown): boolean => typeof value === "string" || ArrayBuffer.isView(value);
const pem = secret(["PEM text or bytes", isPem]);
const tlsRules = {
  ca: secret(["PEM text or bytes, or an array of them", (value) => [value].flat().every(isPem)]),
  cert: pem,
  key: pem,
  passphrase: secret(text),
  serverName: text,
  rejectUnauthorized: flag,
};

const mechanism = oneOf("SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN", "OAUTHBEARER");
const passwordRules = { mechanism, username: text, password: secret(text) };
const tokenRules = { mechanism, token: secret(callback) };

/** @throws UsageError */
export function checkClientOptions(options: ClientOptions): void {
  checkOptions(call, options, clientRules, ["bootstrap"]);
  const { bootstrap, tls, sasl } = options;
  for (const address of bootstrap)
    if (parseAddress(address) === null)
      throw new UsageError(
        `"${address}" is not a valid address; use host:port, or [host]:port for IPv6`,
      );
  if (typeof tls === "object") {
    const isMutual = tls.cert !== undefined || tls.key !== undefined;
    checkOptions(`${call}: tls`, tls, tlsRules, isMutual ? ["cert", "key"] : []);
  }
  if (sasl === undefined) return;
  const rules = sasl.mechanism === "OAUTHBEARER" ? tokenRules : passwordRules;
  checkOptions(`${call}: sasl`, sasl, rules, Object.keys(rules));
  if (sasl.mechanism === "PLAIN" && !tls)
    throw new UsageError("PLAIN would send the password unencrypted; use TLS or SCRAM");
}
