// The `schema` commands of the command tree.

import { type Command, Option } from "commander";
import type { SchemaOptions } from "../schema/commands.ts";
import { examples, http } from "./options.ts";

const load = () => import("../schema/commands.ts");
const optionsOf = (command: Command) => command.optsWithGlobals<SchemaOptions>();

export function addSchema(program: Command): void {
  const parent = program
    .command("schema")
    .description("manage the schema registry")
    .option(...http);
  examples(
    parent,
    "pyralog schema create orders-value order.avsc",
    "pyralog schema level orders-value --set FULL",
    "pyralog schema import http://old-registry:8081",
  );
  addSubcommands(parent);
}

function addSubcommands(parent: Command): void {
  const list = parent
    .command("list")
    .alias("ls")
    .description("list subjects, or the versions of one")
    .argument("[subject]")
    .option("--deleted", "include soft-deleted versions");
  list.action(async (subject?: string) => (await load()).list(optionsOf(list), subject));

  const get = parent
    .command("get")
    .description("print a schema")
    .argument("[subject]")
    .argument("[version]", "version number", "latest")
    .option("--id <id>", "select the schema by ID instead");
  get.action(async (subject: string | undefined, version: string) =>
    (await load()).get(optionsOf(get), subject, version),
  );

  for (const [name, description] of [
    ["create", "register a schema"],
    ["check", "check whether a schema is compatible, without registering it"],
  ] as const) {
    const command = parent
      .command(name)
      .description(description)
      .argument("<subject>")
      .argument("<file>", 'schema file, or "-" for standard input')
      .addOption(
        new Option("--type <type>", "default: by extension (.avsc, .proto, .json)").choices([
          "avro",
          "protobuf",
          "json",
        ]),
      )
      .option(
        "--reference <name=subject[:version]>",
        "a schema that it imports (repeatable)",
        (value: string, before?: string[]) => [...(before ?? []), value],
      )
      .option("--normalize", "normalize the schema first");
    command.action(async (subject: string, file: string) =>
      (await load())[name](optionsOf(command), subject, file),
    );
  }

  const remove = parent
    .command("delete")
    .alias("rm")
    .description("soft-delete a subject or one version")
    .argument("<subject>")
    .argument("[version]")
    .option("--permanent", "also remove it, so that its records can no longer be decoded")
    .option("-y, --yes", "skip the confirmation prompt");
  remove.action(async (subject: string, version?: string) =>
    (await load()).remove(optionsOf(remove), subject, version),
  );

  const level = parent
    .command("level")
    .description("show or set a compatibility level")
    .argument("[subject]", "default: the global level")
    .option("--set <level>", "NONE, or BACKWARD, FORWARD or FULL with an optional _TRANSITIVE")
    .addOption(new Option("--unset", "return to the default").conflicts("set"));
  level.action(async (subject?: string) => (await load()).level(optionsOf(level), subject));

  const copy = parent
    .command("import")
    .description("copy another registry, keeping its IDs and versions")
    .argument("<url>", "https://[USER:PASSWORD@]HOST[:PORT]");
  copy.action(async (url: string) => {
    await (await import("../schema/import.ts")).importOnce(optionsOf(copy), url);
  });
}
