// From the options that all commands share to a client. Which cluster: -b, then PYRALOG_BOOTSTRAP,
// then the profile of --profile, of PYRALOG_PROFILE or the current one, then what `pyralog dev` holds in
// this folder, then this machine.

import { readFileSync } from "node:fs";
import { Client, KafkaError } from "../client/client.ts";
import { nearest } from "../base/suggestion.ts";
import type { NodeView } from "./dev_nodes.ts";
import { clusterHere, devFolder } from "./dev_socket.ts";
import { CommandError, CommandExit } from "./failure.ts";
import { Patience } from "./patience.ts";
import { type Profile, profileNamed, readProfiles } from "./profiles.ts";
import { talk } from "./terminal.ts";

export interface Target {
  readonly bootstrap?: string;
  readonly profile?: string;
  readonly tls?: boolean;
  /** File with the certificates that are trusted; implies `tls`. */
  readonly tlsCa?: string;
}

const defaultAddress = "127.0.0.1:9092";
/** A person waits: a node that is not there is told soon. */
const connectTimeoutMs = 3000;
const retryMs = 3000;
/** And a record that cannot be delivered sooner than a program would give it up. */
export const deliveryMs = 20_000;

/** What a client has to know to find the cluster. */
export interface Way {
  readonly bootstrap: readonly string[];
  readonly tls: boolean | Bun.TLSOptions;
  /** Where its nodes serve HTTP; null: not known. */
  readonly http: readonly string[] | null;
}

function addresses(text: string): readonly string[] {
  return text
    .split(",")
    .map((each) => each.trim())
    .filter((each) => each !== "");
}

/** The profile that is asked for; null where addresses are said, or nobody made one. */
function profileOf({ bootstrap, profile }: Target): Profile | null {
  const { env } = process;
  if (bootstrap !== undefined && profile === undefined) return null;
  if (profile === undefined && env["PYRALOG_BOOTSTRAP"]) return null;
  const profiles = readProfiles();
  const name = profile ?? (env["PYRALOG_PROFILE"] || profiles.current);
  return name === null ? null : profileNamed(name, profiles);
}

export function tlsOf(target: Target): Way["tls"] {
  const profile = profileOf(target);
  const ca = target.tlsCa ?? profile?.ca ?? null;
  return ca === null ? (target.tls ?? profile?.tls ?? false) : { ca: readFileSync(ca, "utf8") };
}

/** One look is enough, and one line about it. */
let here: Promise<readonly NodeView[] | null> | null = null;

/** `tell`: to the user, when it is a cluster that he has not named. */
export async function wayOf(target: Target, tell = true): Promise<Way> {
  const profile = profileOf(target);
  const said = target.bootstrap ?? (profile === null ? process.env["PYRALOG_BOOTSTRAP"] : "");
  const tls = tlsOf(target);
  if (said) return { bootstrap: addresses(said), tls, http: null };
  if (profile !== null) return { bootstrap: profile.bootstrap, tls, http: null };
  const isFirst = here === null;
  here ??= clusterHere();
  const nodes = await here;
  if (nodes === null) return { bootstrap: [defaultAddress], tls, http: null };
  const running = nodes.filter(({ state }) => state === "running");
  const asked = running.length > 0 ? running : nodes;
  const bootstrap = asked.map(({ kafka }) => kafka);
  if (isFirst && tell) talk(`using the cluster in ${devFolder}: ${bootstrap.join(",")}`);
  return { bootstrap, tls, http: asked.map(({ http }) => http) };
}

/**
 * Runs `use` with a client that is closed afterwards, however it ends. After a second it is told what
 * is waited for, unless `use` says that there is nothing. Who `writes` to a topic that is not there is
 * told how to make it, others which there are.
 */
export async function withClient<T>(
  target: Target,
  use: (client: Client, patience: Patience) => Promise<T>,
  { writes = false }: { readonly writes?: boolean } = {},
): Promise<T> {
  const { bootstrap, tls } = await wayOf(target);
  const client = new Client({
    bootstrap,
    tls,
    clientId: "pyralog-cli",
    connectTimeoutMs,
    retryMs,
  });
  const patience = new Patience(client, tls);
  try {
    return await use(client, patience);
  } catch (error) {
    throw await better(client, error, writes);
  } finally {
    patience.stop();
    await client.close();
  }
}

/** An unknown topic gets the name that may have been meant. */
async function better(client: Client, error: unknown, writes: boolean): Promise<unknown> {
  if (!(error instanceof KafkaError) || error.codeName !== "UNKNOWN_TOPIC_OR_PARTITION")
    return error;
  const name = /^topic (.*)$/.exec(error.subject)?.[1];
  if (name === undefined) return error;
  const { topics } = await client.admin.cluster();
  const near = nearest(
    name,
    topics.map((each) => each.name),
  );
  const hint = near === null ? "" : ` Did you mean "${near}"?`;
  const next = writes
    ? `create it: pyralog topic create ${name}`
    : "see which there are: pyralog topic list";
  return new CommandError(CommandExit.notFound, `unknown topic "${name}".${hint}`, next);
}
