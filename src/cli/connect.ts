// Creates a client from the global options. The cluster is chosen in this order: -b,
// PYRALOG_BOOTSTRAP, a named profile (--profile or PYRALOG_PROFILE), a `pyralog dev` cluster in the
// working directory, the current profile, this machine's node, and localhost.

import { existsSync } from "node:fs";
import { Client, KafkaError } from "../client/client.ts";
import { nearest } from "../text/suggestion.ts";
import { cliClientId } from "../contracts/log/delays.ts";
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
import { nameCluster, printMessage } from "./terminal.ts";
import { type CredentialOptions, type Credentials, resolveCredentials } from "./credentials.ts";

export interface Target extends CredentialOptions {
  readonly bootstrap?: string;
  readonly profile?: string;
}

const defaultAddress = "127.0.0.1:9092";
/** Shorter than the client's defaults, because the CLI is interactive. */
const connectTimeoutMs = 3000;
const retryMs = 3000;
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

/** Set once the command has chosen the dev cluster or this machine's node. */
let implicitLogin: CredentialOptions | null = null;

/** Null if addresses are given, no profile is set, or the dev cluster has replaced the current one. */
function selectProfile({ bootstrap, profile }: Target): (Profile & { name: string }) | null {
  const { env } = process;
  if (profile === undefined && (bootstrap !== undefined || env["PYRALOG_BOOTSTRAP"])) return null;
  const profiles = readProfiles();
  const current = implicitLogin === null ? profiles.current : null;
  const name = profile ?? (env["PYRALOG_PROFILE"] || current);
  return name === null ? null : { ...profileNamed(name, profiles), name };
}

export function credentialsOf(target: Target): Credentials {
  return resolveCredentials(target, selectProfile(target) ?? implicitLogin ?? {});
}

/** Cached, so that the dev cluster is looked up and announced only once. */
let devCluster: Promise<readonly NodeView[] | null> | null = null;

type Choice = Pick<Endpoints, "bootstrap" | "http"> & { readonly name?: string };

function choiceOf({ bootstrap, http }: Profile, name: string): Choice {
  return { bootstrap, http: http?.split(",") ?? null, name };
}

async function chooseCluster(target: Target, announce: boolean): Promise<Choice> {
  const { env } = process;
  const configured =
    target.bootstrap ?? (target.profile === undefined ? env["PYRALOG_BOOTSTRAP"] : "");
  if (configured) return { bootstrap: addresses(configured), http: null };
  const isNamed = target.profile !== undefined || Boolean(env["PYRALOG_PROFILE"]);
  const isFirst = !isNamed && devCluster === null;
  const use = (choice: Choice): Choice => {
    if (isFirst && announce) printMessage(`using ${choice.name}: ${choice.bootstrap.join(",")}`);
    return choice;
  };
  const nodes = isNamed ? null : await (devCluster ??= findDevCluster());
  if (nodes !== null) {
    const running = nodes.filter(({ state }) => state === "running");
    const candidates = running.length > 0 ? running : nodes;
    implicitLogin = savedLogin(devDirectory);
    return use({
      bootstrap: candidates.map(({ kafka }) => kafka),
      http: candidates.map(({ http }) => http),
      name: `the cluster in ${devDirectory}`,
    });
  }
  const profile = selectProfile(target);
  if (profile !== null) {
    const choice = choiceOf(profile, `profile ${profile.name}`);
    // The user may not have noticed that the dev cluster has stopped.
    return existsSync(devDirectory) ? use(choice) : choice;
  }
  const own = readNodeProfile();
  if (own === null) return { bootstrap: [defaultAddress], http: null };
  implicitLogin = own;
  return use(choiceOf(own, `the cluster in ${systemConfigDir}`));
}

/** With `announce`, prints a notice when a cluster is selected implicitly. */
export async function resolveEndpoints(target: Target, announce = true): Promise<Endpoints> {
  const { bootstrap, http, name } = await chooseCluster(target, announce);
  nameCluster([name, bootstrap[0]].filter((each) => each !== undefined).join(" at "));
  return { bootstrap, http, ...credentialsOf(target) };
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
    clientId: cliClientId,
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
