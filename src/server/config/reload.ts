// Splits a reloaded configuration into changes that apply now and changes that need a restart. Both
// are logged, so the operator knows which values are in effect.

import { validityProblem } from "./certificates.ts";
import { ConfigError } from "./config_error.ts";
import { type Config, listenerLimits } from "./config.ts";
import { replacedKafkaConfigs } from "./kafka_properties.ts";
import { keyByPath, valueAt } from "./config_keys.ts";

export interface ReloadPlan {
  /** The running configuration with the reloadable changes applied. */
  readonly config: Config;
  /** Changed keys that are now in effect. */
  readonly applied: readonly string[];
  /** Changed keys that need a restart. */
  readonly deferred: readonly string[];
  /** The applied broker configs by Kafka name. Null means the default. */
  readonly texts: ReadonlyMap<string, string | null>;
}

/** @throws ConfigError if a certificate would be replaced by one that is not valid now. */
export function planReload(before: Config, after: Config, now = Date.now()): ReloadPlan {
  for (const [use, old, next] of [
    ["client", before.certificates, after.certificates],
    ["peer", before.peerCredentials.tls, after.peerCredentials.tls],
  ] as const) {
    const problem =
      next === null || next.cert === old?.cert ? null : validityProblem(next.cert, now);
    if (problem !== null)
      throw new ConfigError(`security.tls: the new ${use} certificate ${problem}`);
  }
  const applied: string[] = [];
  const deferred: string[] = [];
  for (const [path, { reloadable }] of keyByPath) {
    const isCredential = reloadable && /^(security\.tls\.|cluster\.secret)/.test(path);
    if (isCredential || Bun.deepEquals(valueAt(before, path), valueAt(after, path))) continue;
    (reloadable ? applied : deferred).push(path);
  }
  if (!Bun.deepEquals(before.listeners, after.listeners)) deferred.push("listeners");
  // Compare contents, because the file names may be unchanged. Turning a protection on or off needs
  // a restart.
  const rotate = <T>(
    name: string,
    read: (config: Config) => T,
    modeOf: (value: T) => unknown,
  ): T => {
    const old = read(before);
    const next = read(after);
    const keepsMode = modeOf(old) === modeOf(next);
    if (!Bun.deepEquals(old, next)) (keepsMode ? applied : deferred).push(name);
    return keepsMode ? next : old;
  };
  const certificates = rotate(
    "security.tls",
    (config) => config.certificates,
    (value) => value && value.clientCa === null,
  );
  const peerCredentials = {
    ...before.peerCredentials,
    tls: rotate("peer certificates", (config) => config.peerCredentials.tls, Boolean),
    secrets: rotate(
      "cluster.secret",
      (config) => config.peerCredentials.secrets,
      ({ length }) => length > 0,
    ),
  };
  const texts = new Map<string, string | null>();
  for (const name of new Set([...before.kafkaSettings.keys(), ...after.kafkaSettings.keys()])) {
    const text = after.kafkaSettings.get(name);
    if (replacedKafkaConfigs.has(name) || before.kafkaSettings.get(name) === text) continue;
    const isLimit = listenerLimits.has(name);
    if (isLimit) texts.set(name, text ?? null);
    (isLimit ? applied : deferred).push(`kafka.${name.replaceAll(".", "_")}`);
  }
  const config = { ...merged(before, after, texts), certificates, peerCredentials };
  return { config, applied, deferred, texts };
}

function merged(before: Config, after: Config, texts: ReadonlyMap<string, string | null>): Config {
  const kafkaSettings = new Map(before.kafkaSettings);
  for (const [name, text] of texts) {
    if (text === null) kafkaSettings.delete(name);
    else kafkaSettings.set(name, text);
  }
  const { log_retention_check_interval_ms } = before.kafka;
  return {
    ...before,
    observability: { ...before.observability, log_level: after.observability.log_level },
    kafka: { ...after.kafka, log_retention_check_interval_ms },
    kafkaSettings,
  };
}
