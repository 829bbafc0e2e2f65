// The options that `pyralog dev` and `pyralog test-cluster` share, and the settings that they stand for.

import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { resolve } from "node:path";
import type {
  GroupSetup,
  Login,
  Setup,
  TopicSetup,
} from "../../contracts/operations/supervision.ts";
import { usageError } from "../command_error.ts";

const nodesMax = 5;
/** Leaves room for the other ports, which follow from it. */
const portMax = 65_000;
const ownedSetting = /^server\.(nodes|node_id|data_dir|(bind|advertised|http|peer)_addr)=/;
const addressConfig = /^(port|(advertised\.)?listeners)=/;

/** As the command line gives them. */
export interface ClusterFlags {
  readonly nodes?: string;
  readonly port?: string;
  readonly containerHost?: string;
  readonly tls?: boolean;
  readonly user: readonly string[];
  readonly acl: readonly string[];
  readonly topic: readonly string[];
  readonly group: readonly string[];
  readonly set: readonly string[];
}

export interface ClusterOptions {
  readonly count: number | null;
  /** The Kafka port of node 1. */
  readonly port: number | null;
  readonly containerHost: string | null;
  readonly hasTls: boolean;
  readonly setup: Required<Setup>;
  /** `NAME=VALUE`; a later one wins. */
  readonly settings: readonly string[];
}

/** Throws a usage error that names the wrong option. */
export async function parseClusterFlags(flags: ClusterFlags): Promise<ClusterOptions> {
  const { nodes, port, containerHost = null, tls = false, set } = flags;
  const owned = set.find((each) => ownedSetting.test(each) || addressConfig.test(each));
  if (owned !== undefined)
    throw usageError(
      `the cluster chooses its nodes, addresses and directories; remove ${owned}`,
      "use the options for nodes, port and container host",
    );
  if (containerHost !== null && !/^[\w.-]+$/.test(containerHost))
    throw usageError(
      `--container-host must be a host name or IPv4 address, got "${containerHost}"`,
    );
  const acls = flags.acl.map(async (text) => (await import("../acl.ts")).parseAcls(wordsOf(text)));
  return {
    count: nodes === undefined ? null : parseInteger("--nodes", nodes, nodesMax),
    port: port === undefined ? null : parseInteger("--port", port, portMax),
    containerHost,
    hasTls: tls,
    setup: {
      acls: (await Promise.all(acls)).flat(),
      users: flags.user.map(parseUser),
      topics: flags.topic.map((text) => parseTopic(wordsOf(text))),
      groups: flags.group.map((text) => parseGroup(wordsOf(text))),
    },
    settings: set,
  };
}

/** Splits at tabs if there are any, so that a word can contain spaces. */
export function wordsOf(text: string): string[] {
  return text.includes("\t") ? text.split("\t") : text.trim().split(/ +/);
}

export function parseInteger(name: string, text: string | undefined, max: number): number {
  if (/^[1-9]\d*$/.test(text ?? "") && Number(text) <= max) return Number(text);
  throw usageError(`${name} must be between 1 and ${max}, got "${text ?? ""}"`);
}

function parseUser(text: string): Login {
  const [, name, password] = /^([^=\t]+)=([^\t\r\n]+)$/.exec(text) ?? [];
  if (name !== undefined && password !== undefined) return { name, password };
  throw usageError(`--user must be NAME=PASSWORD, got "${text}"`);
}

function parseConfigs(subject: string, pairs: readonly string[]): Record<string, string> {
  const entries = pairs.map((pair): [string, string] => {
    const at = pair.indexOf("=");
    if (at <= 0) throw usageError(`${subject}: expected CONFIG=VALUE, got "${pair}"`);
    return [pair.slice(0, at), pair.slice(at + 1)];
  });
  return Object.fromEntries(entries);
}

/** `NAME [PARTITIONS] [CONFIG=VALUE]...` */
export function parseTopic([name = "", ...words]: readonly string[]): TopicSetup {
  const [count, ...pairs] = words;
  const subject = `topic ${name}`;
  if (count === undefined || count.includes("="))
    return { name, configs: parseConfigs(subject, words) };
  const partitions = parseInteger(`${subject}: partitions`, count, 1_000_000);
  return { name, partitions, configs: parseConfigs(subject, pairs) };
}

/** `NAME CONFIG=VALUE...` */
export function parseGroup([name = "", ...pairs]: readonly string[]): GroupSetup {
  return { name, configs: parseConfigs(`group ${name}`, pairs) };
}

export function certificatePaths(directory: string) {
  const pathOf = (name: string): string => resolve(directory, `dev-${name}`);
  return {
    ca: pathOf("ca.pem"),
    caKey: pathOf("ca.key"),
    cert: pathOf("node.pem"),
    key: pathOf("node.key"),
  };
}

/** Keeps an existing authority, which the clients of a dev cluster already trust. */
export async function writeCertificates(directory: string, options: ClusterOptions): Promise<void> {
  if (!options.hasTls) return;
  const { createAuthority, issueCertificate } = await import("../init/certificates.ts");
  const { ca, caKey, cert, key } = certificatePaths(directory);
  const authority = existsSync(caKey)
    ? { cert: readFileSync(ca, "utf8"), key: readFileSync(caKey, "utf8") }
    : await createAuthority();
  const hosts = new Set(["localhost", "127.0.0.1", "::1", options.containerHost ?? "localhost"]);
  const node = await issueCertificate(authority, "CN=localhost", [...hosts]);
  writeFileSync(ca, authority.cert);
  writeFileSync(caKey, authority.key, { mode: 0o600 });
  writeFileSync(cert, node.cert);
  writeFileSync(key, node.key, { mode: 0o600 });
}

export function securitySettings(directory: string, { hasTls, setup }: ClusterOptions) {
  const { cert, key } = certificatePaths(directory);
  return {
    ...(hasTls && { "security.tls.cert": cert, "security.tls.key": key }),
    ...(setup.users.length > 0 && {
      "security.authentication": `SCRAM-SHA-256,SCRAM-SHA-512${hasTls ? ",PLAIN" : ""}`,
      "security.authorization": "off",
      "security.super_users": "User:admin",
    }),
    ...(setup.acls.length > 0 && { "security.authorization": "on" }),
  };
}
