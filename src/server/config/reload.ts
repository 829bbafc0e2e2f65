// What a configuration that was read again changes: some of it while the node runs, the rest at its
// next start. Both are told, because a value that was written and does not hold misleads.

import { type Config, doorLimits, ownSettings } from "./config.ts";
import { keyByPath } from "./config_keys.ts";

export interface Reloaded {
  /** What the node runs with from now on; the rest of the new one waits. */
  readonly config: Config;
  /** Paths of the file that hold from now on. */
  readonly now: readonly string[];
  /** Paths that wait for the next start. */
  readonly later: readonly string[];
  /** Node settings among the former, by Kafka's names; null: the default. */
  readonly texts: ReadonlyMap<string, string | null>;
}

export function reloaded(before: Config, after: Config): Reloaded {
  const now: string[] = [];
  const later: string[] = [];
  for (const [path, { reloadable }] of keyByPath) {
    if (path.startsWith("security.tls.") || valueAt(before, path) === valueAt(after, path))
      continue;
    (reloadable ? now : later).push(path);
  }
  // The files may have the same names and hold others. A listener speaks TLS or it does not.
  const keepsTls = (before.certificates === null) === (after.certificates === null);
  if (!Bun.deepEquals(before.certificates, after.certificates))
    (keepsTls ? now : later).push("security.tls");
  const texts = new Map<string, string | null>();
  for (const name of new Set([...before.kafkaSettings.keys(), ...after.kafkaSettings.keys()])) {
    const text = after.kafkaSettings.get(name);
    if (ownSettings.has(name) || before.kafkaSettings.get(name) === text) continue;
    const isLimit = doorLimits.has(name);
    if (isLimit) texts.set(name, text ?? null);
    (isLimit ? now : later).push(`kafka.${name.replaceAll(".", "_")}`);
  }
  return { config: merged(before, after, keepsTls, texts), now, later, texts };
}

function valueAt(config: Config, path: string): string {
  let at: unknown = config;
  for (const name of path.split("."))
    at = typeof at === "object" && at !== null ? Reflect.get(at, name) : undefined;
  return JSON.stringify(at) ?? "";
}

function merged(
  before: Config,
  after: Config,
  keepsTls: boolean,
  texts: ReadonlyMap<string, string | null>,
): Config {
  const kafkaSettings = new Map(before.kafkaSettings);
  for (const [name, text] of texts) {
    if (text === null) kafkaSettings.delete(name);
    else kafkaSettings.set(name, text);
  }
  const { log_retention_check_interval_ms } = before.kafka;
  return {
    ...before,
    certificates: keepsTls ? after.certificates : before.certificates,
    observability: { ...before.observability, log_level: after.observability.log_level },
    kafka: { ...after.kafka, log_retention_check_interval_ms },
    kafkaSettings,
  };
}
