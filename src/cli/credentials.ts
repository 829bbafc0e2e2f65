// Resolves TLS and login settings. A flag overrides the environment, which overrides the profile.
// Secrets come from files or the environment, because other users can read a process's arguments.

import { readFileSync } from "node:fs";
import type { SaslOptions, TlsOptions } from "../client/client.ts";
import { usageError } from "./command_error.ts";
import { decodeSecret } from "../text/decode.ts";

/** The global options that a profile saves. */
export interface CredentialOptions {
  readonly tls?: boolean;
  /** File of trusted CA certificates. Implies `tls`, as does `tlsCert`. */
  readonly tlsCa?: string;
  readonly tlsCert?: string;
  readonly tlsKey?: string;
  readonly username?: string;
  readonly passwordFile?: string;
  readonly saslMechanism?: string;
  readonly tokenFile?: string;
}

export interface Credentials {
  readonly tls: boolean | TlsOptions;
  readonly sasl: SaslOptions | undefined;
}

type Environment = Readonly<Record<string, string | undefined>>;

const passwordMechanisms = ["SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN"] as const;

/** Cached, because a pipe such as `<(command)` can be read only once. */
const files = new Map<string, string>();

function read(path: string): string {
  const text = files.get(path) ?? decodeSecret(readFileSync(path), path);
  files.set(path, text);
  return text;
}

export function resolveCredentials(
  flags: CredentialOptions,
  saved: CredentialOptions,
  env: Environment = process.env,
): Credentials {
  return { tls: tlsOf({ ...saved, ...flags }), sasl: saslOf(flags, saved, env) };
}

function tlsOf({ tls = false, tlsCa, tlsCert, tlsKey }: CredentialOptions): Credentials["tls"] {
  const trust = tlsCa === undefined ? null : { ca: read(tlsCa) };
  if (tlsCert === undefined && tlsKey === undefined) return trust ?? tls;
  if (tlsCert === undefined || tlsKey === undefined)
    throw usageError("a client certificate needs both --tls-cert and --tls-key");
  return { ...trust, cert: read(tlsCert), key: read(tlsKey) };
}

/** The file is read for each login, so that another program can refresh the token. */
function tokenFrom(path: string): SaslOptions {
  return { mechanism: "OAUTHBEARER", token: () => decodeSecret(readFileSync(path), path) };
}

function saslOf(
  flags: CredentialOptions,
  saved: CredentialOptions,
  env: Environment,
): SaslOptions | undefined {
  const { PYRALOG_USER, PYRALOG_PASSWORD, PYRALOG_TOKEN } = env;
  if (flags.tokenFile !== undefined) return tokenFrom(flags.tokenFile);
  if (PYRALOG_TOKEN && !flags.username)
    return { mechanism: "OAUTHBEARER", token: () => PYRALOG_TOKEN };
  const username = flags.username || PYRALOG_USER || saved.username;
  if (username === undefined) {
    if (flags.passwordFile !== undefined) throw usageError("--password-file needs --username");
    return saved.tokenFile === undefined ? undefined : tokenFrom(saved.tokenFile);
  }
  const savedFile =
    username === saved.username && !PYRALOG_PASSWORD ? saved.passwordFile : undefined;
  const file = flags.passwordFile ?? savedFile;
  const password = file === undefined ? PYRALOG_PASSWORD : read(file);
  if (!password)
    throw usageError(
      `no password for user "${username}"`,
      "use --password-file FILE, or set PYRALOG_PASSWORD",
    );
  const name = flags.saslMechanism ?? saved.saslMechanism ?? passwordMechanisms[0];
  const mechanism = passwordMechanisms.find((each) => each === name.toUpperCase());
  if (mechanism !== undefined) return { mechanism, username, password };
  throw usageError(
    `--sasl-mechanism must be one of ${passwordMechanisms.join(", ")}, not "${name}"`,
  );
}

/** Returns the `fetch` options that carry the credentials to the HTTP API at `url`. */
export async function httpCredentials(
  { tls, sasl }: Credentials,
  url: string,
): Promise<{ tls?: Bun.TLSOptions; headers: Record<string, string> }> {
  const trust =
    typeof tls === "object" ? { tls: { ...tls, allowPartialTrustChain: "ca" in tls } } : {};
  if (sasl === undefined) return { ...trust, headers: {} };
  if (tls !== false && !url.startsWith("https:"))
    throw usageError(
      `${url} would receive the credentials without TLS`,
      "use --http https://HOST:PORT",
    );
  const authorization =
    sasl.mechanism === "OAUTHBEARER"
      ? `Bearer ${await sasl.token()}`
      : `Basic ${Buffer.from(`${sasl.username}:${sasl.password}`).toString("base64")}`;
  return { ...trust, headers: { authorization } };
}

/** 192 random bits that need no quoting in a shell, a URL or a JAAS configuration. */
export function generateSecret(): string {
  return crypto.getRandomValues(Buffer.alloc(24)).toString("hex");
}
