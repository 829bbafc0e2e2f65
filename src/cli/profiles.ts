// Profiles are named connection settings. They are stored in profiles.toml under
// $XDG_CONFIG_HOME/pyralog or ~/.config/pyralog, along with the name of the current one.

import {
  accessSync,
  constants,
  existsSync,
  mkdirSync,
  readFileSync,
  renameSync,
  writeFileSync,
} from "node:fs";
import { homedir } from "node:os";
import { dirname, join, resolve } from "node:path";
import { parse } from "smol-toml";
import { nearest } from "../text/suggestion.ts";
import { CommandError, CommandExit, usageError } from "./command_error.ts";
import { type Format, writeOutput, show, printMessage } from "./terminal.ts";
import type { CredentialOptions } from "./credentials.ts";
import { isObject } from "./lines.ts";
import { decodeText } from "../text/decode.ts";

export interface Profile extends CredentialOptions {
  readonly name: string;
  readonly bootstrap: readonly string[];
  readonly tls: boolean;
  /** Comma-separated URLs of the HTTP API. */
  readonly http?: string;
}

/** The optional text settings, with their keys in the file. Secrets are saved only as paths. */
const settings = [
  { option: "http", key: "http", isPath: false },
  { option: "tlsCa", key: "ca", isPath: true },
  { option: "tlsCert", key: "cert", isPath: true },
  { option: "tlsKey", key: "key", isPath: true },
  { option: "username", key: "username", isPath: false },
  { option: "passwordFile", key: "password_file", isPath: true },
  { option: "saslMechanism", key: "sasl_mechanism", isPath: false },
  { option: "tokenFile", key: "token_file", isPath: true },
] as const;
type Settings = Partial<Record<(typeof settings)[number]["option"], string>>;

export interface Profiles {
  readonly current: string | null;
  readonly all: readonly Profile[];
}

/** A container may run with a user id that has no passwd entry, and so no home directory. */
function home(): string {
  try {
    return homedir();
  } catch {
    return "/";
  }
}

function profilesPath(): string {
  const base = process.env["XDG_CONFIG_HOME"] || join(home(), ".config");
  return join(base, "pyralog", "profiles.toml");
}

/** Where the systemd unit expects a node's configuration. */
export const systemConfigDir = "/etc/pyralog";

/** The profile that `init` wrote for this machine's node. Null if this user may not read it. */
export function readNodeProfile(): Profile | null {
  const path = `${systemConfigDir}/profiles.toml`;
  try {
    accessSync(path, constants.R_OK);
  } catch {
    return null;
  }
  return readProfiles(path).all[0] ?? null;
}

function invalidFile(path: string, message: string): CommandError {
  return usageError(`${path}: ${message}`, `fix or remove the file`);
}

export function readProfiles(path = profilesPath()): Profiles {
  if (!existsSync(path)) return { current: null, all: [] };
  let table: unknown;
  try {
    table = parse(decodeText(readFileSync(path), path));
  } catch (error) {
    throw invalidFile(path, error instanceof Error ? error.message : String(error));
  }
  if (!isObject(table)) throw invalidFile(path, "expected a table");
  const { current, profile } = table;
  const all = Object.entries(isObject(profile) ? profile : {}).map(([name, value]) => {
    if (!isObject(value)) throw invalidFile(path, `profile.${name} must be a table`);
    const { bootstrap, tls = false } = value;
    if (!Array.isArray(bootstrap))
      throw invalidFile(path, `profile.${name}.bootstrap must be an array`);
    if (typeof tls !== "boolean")
      throw invalidFile(path, `profile.${name}.tls must be true or false`);
    const saved: Settings = {};
    for (const { option, key } of settings) {
      const text = value[key];
      if (typeof text === "string") saved[option] = text;
      else if (text !== undefined)
        throw invalidFile(path, `profile.${name}.${key} must be a string`);
    }
    return { name, bootstrap: bootstrap.map(String), tls, ...saved };
  });
  return { current: typeof current === "string" ? current : null, all };
}

/** For names, addresses and paths, a JSON string is also a valid TOML basic string. */
export function formatProfiles({ current, all }: Profiles): string {
  const parts = all.map(({ name, bootstrap, tls, ...saved }) => {
    const addresses = bootstrap.map((each) => JSON.stringify(each)).join(", ");
    const secure = tls ? "tls = true\n" : "";
    const lines = settings.map(({ option, key }) =>
      saved[option] === undefined ? "" : `${key} = ${JSON.stringify(saved[option])}\n`,
    );
    return `[profile.${JSON.stringify(name)}]\nbootstrap = [${addresses}]\n${secure}${lines.join("")}`;
  });
  const header = current === null ? "" : `current = ${JSON.stringify(current)}\n\n`;
  return header + parts.join("\n");
}

function writeProfiles(profiles: Profiles): void {
  const path = profilesPath();
  mkdirSync(dirname(path), { recursive: true });
  const temporary = `${path}.${process.pid}`;
  writeFileSync(temporary, formatProfiles(profiles));
  renameSync(temporary, path);
}

/** @throws CommandError if the profile does not exist. */
export function profileNamed(name: string, { all }: Profiles = readProfiles()): Profile {
  const found = all.find((each) => each.name === name);
  if (found !== undefined) return found;
  const suggestion = nearest(
    name,
    all.map((each) => each.name),
  );
  const hint = suggestion === null ? "" : ` Did you mean "${suggestion}"?`;
  const next = `pyralog profile create ${name} -b HOST:PORT`;
  throw new CommandError(CommandExit.notFound, `unknown profile "${name}".${hint}`, next);
}

export async function list(format: Format): Promise<void> {
  const { current, all } = readProfiles();
  const rows = all.map(({ tlsCa: ca = null, ...each }) => ({
    ...each,
    ca,
    current: each.name === current,
  }));
  await show(format, rows, rows, [
    { header: "PROFILE", value: ({ name }) => name },
    { header: "CURRENT", value: (row) => (row.current ? "*" : "") },
    { header: "BOOTSTRAP", value: ({ bootstrap }) => bootstrap.join(",") },
    { header: "TLS", value: ({ tls }) => String(tls), wide: true },
    { header: "CA", value: ({ ca }) => ca ?? "", wide: true },
    { header: "USER", value: ({ username }) => username ?? "", wide: true },
  ]);
}

export interface NewProfile extends Readonly<Settings> {
  /** host:port,... */
  readonly bootstrap?: string;
  readonly tls?: boolean;
}

export function create(name: string, options: NewProfile): void {
  const { bootstrap, tls, tlsCa } = options;
  if (bootstrap === undefined) throw usageError("a profile needs addresses", "use -b HOST:PORT");
  if (!/^[\w.-]+$/.test(name))
    throw usageError(`invalid profile name "${name}": use letters, digits, '.', '_' and '-'`);
  const { all } = readProfiles();
  const others = all.filter((each) => each.name !== name);
  const saved: Settings = {};
  for (const { option, isPath } of settings) {
    const text = options[option];
    if (text !== undefined) saved[option] = isPath ? resolve(text) : text;
  }
  const profile = {
    name,
    bootstrap: bootstrap.split(","),
    tls: tls === true || tlsCa !== undefined,
    ...saved,
  };
  writeProfiles({ current: name, all: [...others, profile] });
  printMessage(`saved and selected profile "${name}"`);
}

export function use(name: string): void {
  const profiles = readProfiles();
  profileNamed(name, profiles);
  writeProfiles({ ...profiles, current: name });
  printMessage(`selected profile "${name}"`);
}

export function remove(name: string): void {
  const profiles = readProfiles();
  profileNamed(name, profiles);
  const current = profiles.current === name ? null : profiles.current;
  writeProfiles({ current, all: profiles.all.filter((each) => each.name !== name) });
  printMessage(`deleted profile "${name}"`);
}

export async function current(): Promise<void> {
  const name = readProfiles().current;
  if (name === null) {
    throw new CommandError(
      CommandExit.notFound,
      "no profile is selected",
      "pyralog profile use NAME",
    );
  }
  await writeOutput(`${name}\n`);
}
