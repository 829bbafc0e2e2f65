// The `mirror` commands of the command tree.

import { type Command, Option } from "commander";
import type { MirrorFlags } from "../mirror.ts";
import { examples, format, http, repeatable, yes } from "./options.ts";
import { failoverGapDefault } from "../../contracts/operations/offset_gaps.ts";

const load = () => import("../mirror.ts");
const flagsOf = (command: Command) => command.optsWithGlobals<MirrorFlags>();

const from = [
  "--from <source>",
  "the source: a profile, or host:port,... without a login",
] as const;

function withGroups(command: Command): Command {
  return command
    .option("--groups <patterns>", "groups whose offsets are copied (default: all)")
    .option("--exclude-groups <patterns>", "groups to leave out")
    .option("--no-groups", "copy no group offsets");
}

function withSchemas(command: Command, help: string): Command {
  return command
    .option("--schemas <url>", `${help} (default: the topics' schemas, if the source is Pyralog)`)
    .option("--no-schemas", "copy no schemas")
    .option(...http);
}

function withTopics(command: Command, isRequired = false): Command {
  const help = "comma-separated regular expressions that match whole topic names";
  return command
    .addOption(
      new Option(
        "--topics <patterns>",
        isRequired ? help : `${help} (default: all)`,
      ).makeOptionMandatory(isRequired),
    )
    .option("--exclude <patterns>", "topics to leave out");
}

function withCopyOptions(command: Command): Command {
  return withGroups(withTopics(command.requiredOption(...from)))
    .option("--acls", "also copy ACLs")
    .option("--quotas", "also copy client quotas")
    .option("--replicas <count>", "replication factor of new topics (default: the destination's)")
    .addOption(repeatable("-c, --config <name=value>", "replace a topic config (repeatable)"));
}

export function addMirror(program: Command): void {
  const parent = program
    .command("mirror")
    .description("copy topics from a Kafka or Pyralog cluster, keeping every offset");
  examples(
    parent,
    "pyralog mirror check --from kafka                     list what would not carry over",
    "pyralog mirror --from kafka --topics 'orders,pay.*'   copy until stopped",
    "pyralog mirror promote --from kafka --topics orders   cut over",
  );
  const run = withCopyOptions(
    parent.command("run", { isDefault: true }).description("copy until stopped (the default)"),
  );
  withSchemas(run, "the schema registry to import, keeping its IDs")
    .option("--recopy <patterns>", "promoted topics to copy again once they are deleted here")
    .option("--rate <size>", "most bytes per second, such as 50MiB")
    .option("--shard <n/count>", "copy only this share of the topics, such as 1/3")
    .option(
      "--allow-gaps <patterns>",
      "topics that continue if the source deletes uncopied records or tombstones",
    );
  run.action(async () => (await load()).run(flagsOf(run)));

  const check = withCopyOptions(
    parent.command("check").description("list what would not carry over, without copying"),
  );
  withSchemas(check, "the schema registry that the mirror will import");
  check.action(async () => (await load()).check(flagsOf(check), format(check)));

  const status = withTopics(parent.command("status").description("show progress and lag"));
  status.action(async () => (await load()).status(flagsOf(status), format(status)));

  const verify = withTopics(
    parent
      .command("verify")
      .description("compare the records of both clusters")
      .requiredOption(...from),
  );
  verify.action(async () => (await load()).verify(flagsOf(verify), format(verify)));

  const promote = withTopics(
    parent
      .command("promote")
      .description("make topics writable once the source has stopped and is fully copied")
      .requiredOption(...from),
    true,
  );
  withSchemas(withGroups(promote), "the schema registry to import once more")
    .option("--quiet-period <duration>", "how long the source must have had no writes", "2s")
    .option("--timeout <duration>", "how long to wait for that and for the copy", "1m")
    .option("--ignore-members", "proceed although stopped consumers are still in their groups");
  promote.action(async () => (await load()).promote(flagsOf(promote), format(promote)));

  const rollback = withTopics(
    parent
      .command("rollback")
      .description("copy new records and group offsets back to the source of promoted topics")
      .requiredOption("--to <source>", from[1]),
    true,
  );
  withSchemas(withGroups(rollback), "the registry that gets the new schemas, with their IDs")
    .option("--ignore-members", "proceed although stopped consumers are still in their groups")
    .option("--ignore-stray-records", "proceed although the source has had other writes since")
    .option("--allow-gaps <patterns>", "compacted topics that may have lost tombstones");
  rollback.action(async () => (await load()).rollback(flagsOf(rollback), format(rollback)));

  const failover = withTopics(
    parent.command("failover").description("make topics writable without the source"),
    true,
  )
    .option(
      "--skip-offsets <count>",
      "leave this many offsets unused in each partition, or 0 for none",
      String(failoverGapDefault),
    )
    .option("--no-schemas", "proceed although a schema ID means something else here")
    .option(...yes);
  failover.action(async () => (await load()).failover(flagsOf(failover), format(failover)));
}
