// `pyralog topic config`, `pyralog group config` and `pyralog cluster config`: show and alter configs.

import { withoutUnit } from "../text/units.ts";
import {
  type Client,
  type ConfigEntry,
  type ConfigOwner,
  KafkaError,
  UnreachableError,
} from "../client/client.ts";
import { configWarning } from "../contracts/operations/ineffective_configs.ts";
import { nearestConfig } from "../text/suggestion.ts";
import { CommandError, CommandExit, usageError } from "./command_error.ts";
import { type Target, withClient } from "./connect.ts";
import { parseCount, parsePair } from "./format.ts";
import { confirm, type Format, printMessage, show } from "./terminal.ts";
import { warnBatchSize, warnIneffective } from "./topic.ts";
import type { WaitNotice } from "./wait_notice.ts";

interface Options {
  readonly set: readonly string[];
  readonly unset: readonly string[];
  readonly all?: boolean;
  readonly dryRun?: boolean;
  readonly yes?: boolean;
  readonly force?: boolean;
}

type Changes = Readonly<Record<string, string | null>>;

/** Brokers list these only while they are set. */
const unlistedBrokerConfigs = /throttled\.rate$|^replica\.alter\.|^listener\.name\./;

function changesOf({ set, unset }: Options): Changes {
  return Object.fromEntries([
    ...set.map((text) => parsePair(text, "--set")),
    ...unset.map((name) => [name, null] as const),
  ]);
}

function requireConfig(name: string, known: readonly ConfigEntry[], listCommand: string): void {
  const names = known.map((each) => each.name);
  if (names.includes(name)) return;
  const suggestion = nearestConfig(name, names);
  const hint = suggestion === null ? "" : `; did you mean "${suggestion}"?`;
  throw usageError(`unknown config "${name}"${hint}`, `list the configs: ${listCommand}`);
}

function requireKnownUnit(name: string, value: string): void {
  const units = name.endsWith(".ms") ? "ms, s, m, h or d" : "KiB, MiB, GiB, TiB, KB, MB, GB or TB";
  if (/\.(ms|bytes)$/.test(name) && /^[\d.]+ ?[a-z]+$/i.test(withoutUnit(name, value)))
    throw usageError(`${name} cannot be "${value}"`, `give a number, alone or with ${units}`);
}

/** Asks first if the changes delete records. `label` names the owner in messages. */
async function apply(
  { admin }: Client,
  notice: WaitNotice,
  { owner, label }: { readonly owner: ConfigOwner; readonly label: string },
  options: Options,
): Promise<void> {
  const changes = changesOf(options);
  for (const [name, value] of Object.entries(changes)) requireKnownUnit(name, value ?? "");
  const forcing = { force: options.force === true };
  const deletion = await admin.previewConfigs(owner, changes, forcing);
  if ("topic" in owner)
    for (const note of await admin.keys.previewConfigs(owner.topic, changes)) printMessage(note);
  if (options.dryRun === true) {
    if (deletion !== null) printMessage(deletion.summary);
    printMessage("the change is valid; nothing was changed (--dry-run)");
    return printMessage("the current values are:");
  }
  if (deletion !== null) {
    notice.stop();
    if (options.yes === true) printMessage(deletion.summary);
    await confirm(`${deletion.summary} Continue?`, options.yes === true);
  }
  await admin.configure(owner, changes, false, forcing);
  for (const [name, value] of Object.entries(changes))
    printMessage(`${label}: ${name} ${value === null ? "reset to its default" : `= ${value}`}`);
}

function showConfigs(format: Format, all: readonly ConfigEntry[], options: Options): Promise<void> {
  const changed = Object.keys(changesOf(options));
  const shown = all.filter(
    ({ name }) => changed.length === 0 || options.all === true || changed.includes(name),
  );
  return show(format, shown, shown, [
    { header: "CONFIG", value: ({ name }) => name },
    { header: "VALUE", value: ({ value }) => value ?? "" },
    { header: "SOURCE", value: ({ source }) => source },
    ...(all.some(({ readOnly }) => readOnly)
      ? [{ header: "READ-ONLY", value: ({ readOnly }: ConfigEntry) => (readOnly ? "yes" : "") }]
      : []),
    { header: "DESCRIPTION", value: ({ documentation }) => documentation ?? "", wide: true },
  ]);
}

export async function topicConfigs(
  target: Target,
  format: Format,
  topic: string,
  options: Options,
): Promise<void> {
  const changes = changesOf(options);
  await withClient(target, async (client, notice) => {
    const { admin } = client;
    // The broker silently accepts deleting an unknown config, so check the name here.
    const known = options.unset.length > 0 ? await admin.topicConfigs(topic) : [];
    for (const name of options.unset) requireConfig(name, known, "pyralog topic config NAME");
    if (Object.keys(changes).length > 0) {
      await apply(client, notice, { owner: { topic }, label: topic }, options).catch(
        async (error: unknown) => {
          // Brokers accept some configs that they do not list, so only a rejected name is looked up.
          const [, name] = /Unknown topic config name: ([\w.-]*\w)/.exec(String(error)) ?? [];
          if (name === undefined || !(error instanceof Error)) throw error;
          const names = (await admin.topicConfigs(topic)).map((each) => each.name);
          const suggestion = nearestConfig(name, names);
          if (suggestion !== null) error.message += `; did you mean "${suggestion}"?`;
          throw error;
        },
      );
      const [factor = 0] = await admin.replicationFactors([await admin.topic(topic)]);
      const configs = await admin.topicConfigs(topic);
      const tiering = configs.find(({ name }) => name === "remote.storage.enable")?.value;
      await warnIneffective(client, changes, factor, tiering);
    }
    await showConfigs(format, await admin.topicConfigs(topic), options);
  });
}

export async function groupConfigs(
  target: Target,
  format: Format,
  group: string,
  options: Options,
): Promise<void> {
  await withClient(target, async (client, notice) => {
    const { groups } = client.admin;
    const names = Object.keys(changesOf(options));
    if (names.length > 0) {
      const known = await groups.configs(group);
      for (const name of names) requireConfig(name, known, "pyralog group config NAME");
      await apply(client, notice, { owner: { group }, label: group }, options);
      const letters = changesOf(options)["errors.deadletterqueue.topic.name"]?.trim();
      // The change has succeeded, even if the group's coordinator is down or may not be described.
      const problem =
        letters &&
        (await groups.findDeadLetterProblem(group, letters).catch((error: unknown) => {
          if (error instanceof KafkaError || error instanceof UnreachableError) return null;
          throw error;
        }));
      if (problem) printMessage(`warning: dead letters cannot be written yet: ${problem}`);
    }
    await showConfigs(format, await groups.configs(group), options);
  });
}

/** Without `--node`, a change applies to all nodes, and the values shown are those of one of them. */
export async function brokerConfigs(
  target: Target,
  format: Format,
  options: Options & { readonly node?: string },
): Promise<void> {
  const changes = Object.entries(changesOf(options));
  const node = options.node === undefined ? null : parseCount(options.node, "--node");
  await withClient(target, async (client, notice) => {
    const { admin } = client;
    const { nodes, controller } = await admin.cluster([]);
    // The controller is the first to apply a change.
    const shown = node ?? (controller < 0 ? (nodes[0]?.id ?? 0) : controller);
    if (!nodes.some(({ id }) => id === shown)) {
      const message = `node ${shown} does not exist or is offline`;
      throw new CommandError(CommandExit.notFound, message, "list the nodes: pyralog cluster");
    }
    if (changes.length > 0) {
      // A broker accepts any name, which may belong to a plugin.
      const known = await admin.brokerConfigs(shown);
      for (const [name] of changes)
        if (!unlistedBrokerConfigs.test(name)) requireConfig(name, known, "pyralog cluster config");
      const label = node === null ? "all nodes" : `node ${node}`;
      await apply(client, notice, { owner: { node }, label }, options);
      for (const [name, value] of changes) {
        const warning = value === null ? null : configWarning(name, value);
        if (warning !== null) printMessage(warning);
        if (name === "message.max.bytes") await warnBatchSize(client, name, value, node);
      }
    }
    if (node === null && nodes.length > 1)
      printMessage(`showing node ${shown}; select one with --node`);
    await showConfigs(format, await admin.brokerConfigs(shown), options);
  });
}
