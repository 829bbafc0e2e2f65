// Shell completion for bash, zsh and fish, using @bomb.sh/tab. The shell loads a script, which
// calls `pyralog complete -- WORDS...`. Topic and group names come from the cluster, if it responds
// in time.

import tab from "@bomb.sh/tab/commander";
import { type RootCommand, script } from "@bomb.sh/tab";
import type { Command } from "commander";
import { Client } from "../client/client.ts";
import { resolveEndpoints } from "./connect.ts";
import { usageError } from "./command_error.ts";
import { readProfiles } from "./profiles.ts";

const shells = ["bash", "zsh", "fish"];
/** Short, because the user is waiting after a keystroke. */
const timeoutMs = 700;

export function printScript(shell: string): void {
  if (!shells.includes(shell)) {
    throw usageError(`unsupported shell "${shell}"`, `use one of ${shells.join(", ")}`);
  }
  const hint = `${hints[shell] ?? ""}\n`;
  // zsh requires the #compdef line to come first.
  if (shell !== "zsh") process.stdout.write(hint);
  script(shell, "pyralog", "pyralog");
  if (shell === "zsh") process.stdout.write(hint);
}

const hints: Readonly<Record<string, string>> = {
  bash:
    "# Requires bash-completion, and pyralog on the PATH. Load it in ~/.bashrc:\n" +
    "#   source <(pyralog completion bash)",
  zsh: "# Needs pyralog on the PATH. In ~/.zshrc, after compinit:\n#   source <(pyralog completion zsh)",
  fish: "# Needs pyralog on the PATH. Once:\n#   pyralog completion fish > ~/.config/fish/completions/pyralog.fish",
};

/** Completion sources, keyed by argument name in program/. */
const sources: Readonly<Record<string, (client: Client) => Promise<readonly string[]>>> = {
  topic: topicNames,
  topics: topicNames,
  "topic/partition": partitionNames,
  group: groupNames,
  groups: groupNames,
};

async function topicNames(client: Client): Promise<readonly string[]> {
  const { topics } = await client.admin.cluster();
  return topics.filter(({ internal }) => !internal).map(({ name }) => name);
}

async function partitionNames(client: Client): Promise<readonly string[]> {
  const { topics } = await client.admin.cluster();
  return topics
    .filter(({ internal }) => !internal)
    .flatMap(({ name, partitions }) => partitions.map(({ partition }) => `${name}/${partition}`));
}

async function groupNames(client: Client): Promise<readonly string[]> {
  return (await client.admin.groups.list()).map(({ group }) => group);
}

/** Prints the completions for the last of `words`. */
export async function complete(program: Command, args: readonly string[]): Promise<void> {
  const root: RootCommand = tab(program);
  const needed = new Set<string>();
  const typed = args.filter((word) => !word.startsWith("-")).join(" ");
  for (const [path, command] of root.commands) {
    if (path === "" || (typed !== path && !typed.startsWith(`${path} `))) continue;
    for (const name of command.arguments.keys()) needed.add(name);
  }
  // An option with the same name as an argument gets the same completions.
  const [, option = ""] = /^--(.+)$/.exec(args.at(-2) ?? "") ?? [];
  if (option in sources) needed.add(option);
  root.commands.delete("complete");
  const names = new Map<string, readonly string[]>();
  for (const name of needed) {
    if (name === "profile") {
      names.set(
        name,
        readProfiles().all.map((each) => each.name),
      );
    } else names.set(name, await fetchNames(sources[name]));
  }
  for (const command of root.commands.values()) {
    for (const [name, argument] of [...command.arguments, ...command.options]) {
      const found = names.get(name);
      if (found === undefined || found.length === 0) continue;
      argument.handler = (add) => {
        for (const each of found) add(each, "");
      };
    }
  }
  root.parse([...args]);
}

async function fetchNames(
  source: ((client: Client) => Promise<readonly string[]>) | undefined,
): Promise<readonly string[]> {
  if (source === undefined) return [];
  const { bootstrap, tls, sasl } = await resolveEndpoints({}, false);
  const client = new Client({
    bootstrap,
    tls,
    sasl,
    connectTimeoutMs: timeoutMs,
    requestTimeoutMs: timeoutMs,
    retryMs: 0,
  });
  try {
    return await source(client);
  } catch {
    // An error message would garble the line that the user is typing.
    return [];
  } finally {
    await client.close();
  }
}
