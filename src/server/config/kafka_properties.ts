// Helps a user who brings a Kafka broker's configuration: what replaces each config that the `[kafka]`
// section does not take, and the conversion of a server.properties file.

import { brokerConfigByName, validateStaticBrokerConfig } from "../../core/metadata/metadata.ts";
import { ignoredReason } from "../../contracts/operations/ineffective_configs.ts";

/** Kafka configs that must be set through a Pyralog setting. */
export const replacedKafkaConfigs: ReadonlyMap<string, string> = new Map([
  ["advertised.listeners", "server.advertised_addr"],
  ["broker.id", "server.node_id"],
  ["listeners", "server.bind_addr"],
  ["log.dirs", "server.data_dir"],
  ["node.id", "server.node_id"],
  ["pyralog.copyset.strategy", "replication.copyset_strategy"],
  ["pyralog.durability", "replication.durability"],
  ["remote.log.storage.system.enable", "storage.remote.url"],
]);

/** Ignoring one of these would lose data or leave a node unsecured. The first match wins. */
const replacedFamilies: readonly (readonly [names: RegExp, setting: string])[] = [
  [/^log\.dir$/, "server.data_dir"],
  [
    /^controller\.quorum\.(voters|bootstrap\.servers)$|^zookeeper\.connect$/,
    "cluster.bootstrap_servers",
  ],
  [/^controller\.quorum\.election\.timeout\.ms$/, "raft.election_timeout_ms"],
  [/^super\.users$/, "security.super_users"],
  [/^allow\.everyone\.if\.no\.acl\.found$/, "security.allow_everyone_if_no_acl_found"],
  [/^authorizer\./, "security.authorization"],
  [/^sasl\.oauthbearer\./, "[security.oidc]"],
  [/^sasl\./, "security.authentication"],
  [/^(ssl|principal)\./, "[security.tls]"],
  [/^listener\.(name|security)\./, "[listeners.NAME]"],
  [/^(inter\.broker\.listener|security\.inter\.broker|controller\.listener)\./, "server.peer_addr"],
  [/^(remote\.log\.(storage|metadata)|rsm|rlmm)\./, "[storage.remote]"],
];

/** Configs of mechanisms that Pyralog does not have. */
const unneededFamilies: readonly (readonly [names: RegExp, reason: string])[] = [
  [/^replica\.(fetch|socket|lag|high)\./, "leaders push batches to their replicas"],
  [/^replica\.selector\.class$/, "followers always serve rack-aware consumers"],
  [/^process\.roles$/, "every node is a broker and can be the controller"],
  [
    /^(controller|zookeeper|metadata\.(log|max)|controlled\.shutdown|leader\.imbalance|broker\.(heartbeat|session))\./,
    "Pyralog has its own controller",
  ],
  [
    /^(inter\.broker\.protocol|log\.message\.format)\.version$/,
    "pyralog cluster upgrade sets the feature level",
  ],
  [
    /^socket\.(send|receive|listen)\.|^queued\.max\.|\.purgatory\./,
    "Pyralog sizes its own threads and buffers",
  ],
  [
    /^(offsets|transaction\.state\.log)\.(load|commit|topic|segment)\./,
    "Pyralog manages its internal topics",
  ],
  [/^transaction\.state\.log\.min\.isr$/, "min.insync.replicas applies to __transaction_state"],
  [/^transaction\.abort\.timed\.out\./, "a transaction is aborted as soon as it times out"],
  [/^share\.coordinator\./, "the group coordinator stores the state of share groups"],
  [
    /^group\.(share\.enable|coordinator\.rebalance\.protocols)$/,
    "no group protocol has to be turned on",
  ],
  [/^(kafka\.)?metrics\./, "metrics are served to Prometheus"],
];

export type Counterpart =
  | { readonly kind: "replaced"; readonly setting: string }
  | { readonly kind: "unneeded"; readonly reason: string };

/** Returns null for a config of the `[kafka]` section, and for a name that Kafka does not have. */
export function counterpartOf(name: string): Counterpart | null {
  const replaced = replacedKafkaConfigs.get(name);
  if (replaced !== undefined) return { kind: "replaced", setting: replaced };
  if (brokerConfigByName.has(name)) return null;
  const setting = replacedFamilies.find(([names]) => names.test(name))?.[1];
  if (setting !== undefined) return { kind: "replaced", setting };
  const reason = unneededFamilies.find(([names]) => names.test(name))?.[1];
  return reason === undefined ? null : { kind: "unneeded", reason };
}

/** Returns the setting or section that stands for a Kafka config, or null. */
export function settingFor(name: string): string | null {
  const counterpart = counterpartOf(name);
  if (counterpart?.kind === "replaced") return counterpart.setting;
  return brokerConfigByName.has(name) ? `kafka.${name.replaceAll(".", "_")}` : null;
}

/** The last value of each key. Source: java.util.Properties, without its Unicode escapes. */
function parseProperties(text: string): Map<string, string> {
  const lines = text.replace(/^[ \t]*[#!].*$/gm, "").replace(/\\\r?\n[ \t]*/g, "");
  const entries = lines.matchAll(/^[ \t]*([^\s=:]+)[ \t]*[=:]?[ \t]*(.*?)\s*?$/gm);
  return new Map(entries.map(([, name = "", value = ""]) => [name, value.replace(/\\(.)/g, "$1")]));
}

/** Returns the value of the replacing setting, or null if a person has to choose it. */
function replacedValue(name: string, value: string): string | null {
  if (/^(broker|node)\.id$/.test(name)) return /^\d+$/.test(value) ? value : null;
  if (!name.endsWith("listeners")) return null;
  const listeners = value.split(",").filter((each) => !/^\s*CONTROLLER:/.test(each));
  const [, host, port] = /^\s*PLAINTEXT:\/\/([^,]*):(\d+)\s*$/.exec(listeners.join()) ?? [];
  const address = host === "" && name === "listeners" ? "0.0.0.0" : host;
  return address ? JSON.stringify(`${address}:${port}`) : null;
}

/**
 * Converts a server.properties file to node.toml. Comments name the configs that are left out, without
 * their values, which may be passwords. Kafka's data directory is left out because its format differs.
 */
export function convertProperties(text: string): { toml: string; manualCount: number } {
  const server = new Map<string, string>();
  const kafka: string[] = [];
  const manual: string[] = [];
  const unneeded: string[] = [];
  for (const [name, value] of parseProperties(text)) {
    const counterpart = counterpartOf(name);
    const reason = counterpart?.kind === "unneeded" ? counterpart.reason : ignoredReason(name);
    if (counterpart?.kind === "replaced") {
      const converted = replacedValue(name, value);
      if (converted === null) manual.push(`${name}: use ${counterpart.setting}`);
      else server.set(counterpart.setting.replace("server.", ""), converted);
    } else if (reason !== null) unneeded.push(`${name}: ${reason}`);
    else if (!brokerConfigByName.has(name)) manual.push(`${name}: Pyralog has no such setting`);
    else {
      const problem = validateStaticBrokerConfig(name, value);
      const literal = /^(-?[1-9]\d*|0|true|false)$/.test(value) ? value : JSON.stringify(value);
      if (problem === null) kafka.push(`${name.replaceAll(".", "_")} = ${literal}`);
      else manual.push(problem);
    }
  }
  const comments = (lines: readonly string[]) => lines.map((line) => `#   ${line}`);
  const sections: [string, string[]][] = [
    ["# To convert by hand:", comments(manual)],
    ["# Not needed:", comments(unneeded)],
    ["[server]", Array.from(server, ([key, value]) => `${key} = ${value}`)],
    ["[kafka]", kafka],
  ];
  const blocks = sections.flatMap(([title, lines]) =>
    lines.length === 0 ? [] : `${[title, ...lines].join("\n")}\n`,
  );
  return { toml: blocks.join("\n"), manualCount: manual.length };
}
