// `pyralog init`: writes one folder per node and a CLI profile. With --tls it adds a CA, node
// certificates, the cluster secret and the admin's password.

import { existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { isIP } from "node:net";
import { basename, join, resolve } from "node:path";
import { parse } from "smol-toml";
import { isLoopback, isWildcard } from "../../base/address.ts";
import { CommandError, CommandExit, usageError } from "../command_error.ts";
import { generateSecret } from "../credentials.ts";
import { create as createProfile, readProfiles, systemConfigDir } from "../profiles.ts";
import { isObject } from "../lines.ts";
import { printMessage } from "../terminal.ts";
import { certificateDays, createAuthority, issueCertificate } from "./certificates.ts";
import { addressOf, nodeConfig, nodeProfile, type PlannedNode, planNodes } from "./node_config.ts";
import { decodeText } from "../../text/decode.ts";

export interface InitOptions {
  readonly tls?: boolean;
  readonly nodes?: string;
  readonly hosts?: string;
  /** Further names for every certificate. */
  readonly san?: string;
  readonly renew?: boolean;
  readonly profile?: string;
}

const localNodesMax = 9;

export async function init(path: string, options: InitOptions): Promise<void> {
  const { renew = false } = options;
  const isSecure = options.tls === true || renew;
  const directory = resolve(path);
  const nodes = planNodes(directory, hostsOf(options));
  const names = parseNames("--san", options.san);
  if (!isSecure && (names.length > 0 || nodes.some(({ host }) => !isLoopback(host))))
    throw usageError("nodes beyond loopback need certificates", "add --tls");
  if (renew && !existsSync(join(directory, "ca.key")))
    throw usageError(`${path} has no ca.key`, 'name the folder that "pyralog init --tls" wrote');
  if (!renew && existsSync(directory) && readdirSync(directory).length > 0)
    throw new CommandError(
      CommandExit.failed,
      `${path} is not empty`,
      "choose another folder, or use --renew to reissue its certificates",
    );

  const clusterName = renew ? readClusterName(nodes) : generateClusterName(directory);
  for (const node of nodes) {
    if (existsSync(join(node.directory, "node.toml"))) continue;
    mkdirSync(node.directory, { recursive: true, mode: 0o700 });
    write(node.directory, "node.toml", nodeConfig(node, nodes, clusterName, isSecure));
    if (node.isInstalled) write(node.directory, "profiles.toml", nodeProfile(node, nodes));
  }
  if (isSecure) await writeCredentials(directory, nodes, names);
  if (renew)
    return printMessage("install tls.crt and tls.key on each node; it loads them by itself");
  createProfile(options.profile ?? unusedProfileName(directory), {
    bootstrap: nodes.map((node) => addressOf(node, "kafka")).join(","),
    http: nodes
      .map((node) => `${isSecure ? "https" : "http"}://${addressOf(node, "http")}`)
      .join(","),
    ...(isSecure && {
      tlsCa: join(directory, "ca.crt"),
      username: "admin",
      passwordFile: join(directory, "admin.password"),
    }),
  });
  // The files describe a new cluster, so they would hide the data of nodes that have already run.
  if (nodes.some(({ isInstalled }) => isInstalled))
    printMessage(
      'if these hosts already run a cluster, keep their node.toml and follow "Secure a running cluster" in the documentation; on Kubernetes, put node-1 into a Secret',
    );
  printMessage("to start a new cluster:");
  for (const { id, host, directory: folder, isInstalled } of nodes) {
    if (isLoopback(host))
      printMessage(`  pyralog --config ${join(path, `node-${id}`, "node.toml")}`);
    else if (isInstalled)
      printMessage(
        `  copy the files in ${join(path, `node-${id}`)} to ${systemConfigDir} on ${host}, and start the systemd unit there`,
      );
    else
      printMessage(
        `  copy ${folder} to the same path on ${host}, and run: pyralog --config ${folder}/node.toml`,
      );
  }
}

/** Two clusters often come from folders of the same name, so the folder's name is not enough. */
function generateClusterName(directory: string): string {
  return `${basename(directory)}-${crypto.getRandomValues(new Uint8Array(3)).toHex()}`;
}

/** A node that is added later needs the name of the first one. */
function readClusterName([first]: readonly PlannedNode[]): string | null {
  const file = join(first?.directory ?? "", "node.toml");
  const table: unknown = existsSync(file) ? parse(decodeText(readFileSync(file), file)) : null;
  const name = isObject(table) && isObject(table["cluster"]) ? table["cluster"]["name"] : null;
  return typeof name === "string" ? name : null;
}

function hostsOf({ nodes, hosts, renew }: InitOptions): readonly string[] {
  if (nodes !== undefined && hosts !== undefined) throw usageError("use either --nodes or --hosts");
  if (hosts?.includes("*")) throw usageError("--hosts takes no wildcards", "list them in --san");
  if (hosts !== undefined) return parseNames("--hosts", hosts);
  if (renew && nodes === undefined)
    throw usageError("--renew needs the cluster's --hosts or --nodes");
  const length = Number(nodes ?? 1);
  if (!Number.isInteger(length) || length < 1 || length > localNodesMax)
    throw usageError(`--nodes must be from 1 to ${localNodesMax}, not "${nodes}"`);
  return Array.from({ length }, () => "127.0.0.1");
}

function parseNames(flag: string, text: string | undefined): readonly string[] {
  const names = text?.split(",").map((each) => each.trim()) ?? [];
  const invalid = names.find(
    (name) => isWildcard(name) || (isIP(name) === 0 && !/^(\*\.)?[\w.-]+$/.test(name)),
  );
  if (invalid === undefined) return names;
  throw usageError(`${flag}: "${invalid}" is not a host name or IP address without a port`);
}

function write(directory: string, name: string, text: string): void {
  writeFileSync(join(directory, name), text, { mode: name.endsWith(".crt") ? 0o644 : 0o600 });
}

/** Writes the file unless it exists, and returns its contents. */
function keepOrWrite(directory: string, name: string, text: string): string {
  if (!existsSync(join(directory, name))) write(directory, name, text);
  return decodeText(readFileSync(join(directory, name)), join(directory, name));
}

/** Replaces the node certificates and keeps everything else that exists. */
async function writeCredentials(
  directory: string,
  nodes: readonly PlannedNode[],
  names: readonly string[],
): Promise<void> {
  const created = await createAuthority();
  const authority = {
    cert: keepOrWrite(directory, "ca.crt", created.cert),
    key: keepOrWrite(directory, "ca.key", created.key),
  };
  const secret = keepOrWrite(directory, "secret", `${generateSecret()}\n`);
  const password = keepOrWrite(directory, "admin.password", `${generateSecret()}\n`);
  keepOrWrite(directory, "admin.properties", kafkaProperties(directory, password.trim()));
  for (const node of nodes) {
    const hosts = [...new Set([node.host, ...names, "localhost", "127.0.0.1"])];
    const { cert, key } = await issueCertificate(authority, `CN=node-${node.id}`, hosts);
    write(node.directory, "tls.crt", cert);
    write(node.directory, "tls.key", key);
    keepOrWrite(node.directory, "ca.crt", authority.cert);
    keepOrWrite(node.directory, "secret", secret);
    keepOrWrite(node.directory, "admin.password", password);
  }
  printMessage(
    `issued certificates for ${certificateDays} days; keep ca.key private, and give ca.crt to clients`,
  );
}

function kafkaProperties(directory: string, password: string): string {
  return `# For the --command-config option of Kafka's tools.
security.protocol=SASL_SSL
ssl.truststore.type=PEM
ssl.truststore.location=${join(directory, "ca.crt")}
sasl.mechanism=SCRAM-SHA-256
sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username="admin" password="${password}";
`;
}

/** The folder's name, with a number if another cluster's profile has that name. */
function unusedProfileName(directory: string): string {
  const base = basename(directory).replace(/[^\w.-]/g, "-");
  const used = new Set(readProfiles().all.map(({ name }) => name));
  let name = base;
  for (let number = 2; used.has(name); number += 1) name = `${base}-${number}`;
  return name;
}
