// Creates a client from the global options. The cluster is chosen in this order: -b,
// PYRALOG_BOOTSTRAP, a profile (--profile, PYRALOG_PROFILE or the current one), a `pyralog dev`
// cluster in the working directory, and localhost.

import { Client, KafkaError } from "../client/client.ts";
import { nearest } from "../text/suggestion.ts";
import type { NodeView } from "../contracts/operations/dev_cluster.ts";
import { findDevCluster, devDirectory, savedLogin } from "./dev/control_client.ts";
import { CommandError, CommandExit } from "./command_error.ts";
import { WaitNotice } from "./wait_notice.ts";
import {
  type Profile,
  profileNamed,
  readNodeProfile,
  readProfiles,
  systemConfigDir,
} from "./profiles.ts";
import { printMessage } from "./terminal.ts";
import { type CredentialOptions, type Credentials, resolveCredentials } from "./credentials.ts";

export interface Target extends CredentialOptions {
  readonly bootstrap?: string;
  readonly profile?: string;
}

const defaultAddress = "127.0.0.1:9092";
/** Shorter than the client's defaults, because the CLI is interactive. */
const connectTimeoutMs = 3000;
export const retryMs = 3000;
/** Delivery timeout for produced records. */
export const deliveryTimeoutMs = 20_000;

/** How to connect to the chosen cluster. */
export interface Endpoints extends Credentials {
  readonly bootstrap: readonly string[];
  /** HTTP addresses of its nodes, or null if unknown. */
  readonly http: readonly string[] | null;
}

function addresses(text: string): readonly string[] {
  return text
    .split(",")
    .map((each) => each.trim())
    .filter((each) => each !== "");
}

/** The selected profile. Null if addresses are given explicitly or no profile is set. */
function selectProfile({ bootstrap, profile }: Target): Profile | null {
  const { env } = process;
  if (bootstrap !== undefined && profile === undefined) return null;
  if (profile === undefined && env["PYRALOG_BOOTSTRAP"]) return null;
  const profiles = readProfiles();
  const name = profile ?? (env["PYRALOG_PROFILE"] || profiles.current);
  return name === null ? null : profileNamed(name, profiles);
}

/** Set once the command has chosen the dev cluster or this machine's node. */
let implicitLogin: CredentialOptions = {};

export function credentialsOf(target: Target): Credentials {
  return resolveCredentials(target, selectProfile(target) ?? implicitLogin);
}

/** Cached, so that the dev cluster is looked up and announced only once. */
let devCluster: Promise<readonly NodeView[] | null> | null = null;

/** With `announce`, prints a notice when a cluster is selected implicitly. */
export async function resolveEndpoints(target: Target, announce = true): Promise<Endpoints> {
  const profile = selectProfile(target);
  const configured = target.bootstrap ?? (profile === null ? process.env["PYRALOG_BOOTSTRAP"] : "");
  const credentials = credentialsOf(target);
  if (configured) return { bootstrap: addresses(configured), ...credentials, http: null };
  if (profile !== null)
    return { bootstrap: profile.bootstrap, ...credentials, http: profile.http?.split(",") ?? null };
  const isFirst = devCluster === null;
  devCluster ??= findDevCluster();
  const nodes = await devCluster;
  if (nodes === null) {
    const own = readNodeProfile();
    if (own === null) return { bootstrap: [defaultAddress], ...credentials, http: null };
    if (isFirst && announce)
      printMessage(`using the cluster in ${systemConfigDir}: ${own.bootstrap.join(",")}`);
    implicitLogin = own;
    return {
      bootstrap: own.bootstrap,
      ...credentialsOf(target),
      http: own.http?.split(",") ?? null,
    };
  }
  const running = nodes.filter(({ state }) => state === "running");
  const candidates = running.length > 0 ? running : nodes;
  const bootstrap = candidates.map(({ kafka }) => kafka);
  if (isFirst && announce)
    printMessage(`using the cluster in ${devDirectory}: ${bootstrap.join(",")}`);
  implicitLogin = savedLogin(devDirectory);
  return { bootstrap, ...credentialsOf(target), http: candidates.map(({ http }) => http) };
}

/**
 * Runs `use` with a client and closes it afterward. After a second, a notice explains the wait,
 * unless `use` pauses it. With `writes`, an unknown topic error suggests creating the topic.
 */
export async function withClient<T>(
  target: Target,
  use: (client: Client, notice: WaitNotice) => Promise<T>,
  { writes = false }: { readonly writes?: boolean } = {},
): Promise<T> {
  const { bootstrap, tls, sasl } = await resolveEndpoints(target);
  const client = new Client({
    bootstrap,
    tls,
    sasl,
    clientId: "pyralog-cli",
    connectTimeoutMs,
    retryMs,
  });
  const notice = new WaitNotice(client, { tls, sasl });
  try {
    return await use(client, notice);
  } catch (error) {
    throw await explainUnknownTopic(client, error, writes);
  } finally {
    notice.stop();
    await client.close();
  }
}

/** Adds a spelling suggestion and a next step to an unknown topic error. */
async function explainUnknownTopic(
  client: Client,
  error: unknown,
  writes: boolean,
): Promise<unknown> {
  if (!(error instanceof KafkaError) || error.codeName !== "UNKNOWN_TOPIC_OR_PARTITION")
    return error;
  const name = /^topic (.*)$/.exec(error.subject)?.[1];
  if (name === undefined) return error;
  const { topics } = await client.admin.cluster();
  const suggestion = nearest(
    name,
    topics.map((each) => each.name),
  );
  const hint = suggestion === null ? "" : ` Did you mean "${suggestion}"?`;
  const next = writes
    ? `create it: pyralog topic create ${name}`
    : "list the topics: pyralog topic list";
  return new CommandError(CommandExit.notFound, `unknown topic "${name}".${hint}`, next);
}
