// `pyralog schema ...`: list, get, create, check and delete schemas, and set compatibility levels.

import { extname } from "node:path";
import type { VersionView } from "../../api/http/app.ts";
import type { ClusterTarget } from "../cluster.ts";
import { CommandError, CommandExit, usageError } from "../command_error.ts";
import { parseCount, parsePair } from "../format.ts";
import { confirm, parseFormat, printMessage, show, showOne, writeOutput } from "../terminal.ts";
import { connectRegistry, ignoreNotFound, parseSubjectVersion, pathOf } from "./connection.ts";
import { decodeText } from "../../text/decode.ts";

export interface SchemaOptions extends ClusterTarget {
  readonly output?: string;
  readonly deleted?: boolean;
  readonly id?: string;
  readonly type?: string;
  readonly reference?: readonly string[];
  readonly normalize?: boolean;
  readonly permanent?: boolean;
  readonly yes?: boolean;
  readonly set?: string;
  readonly unset?: boolean;
}

const typesByExtension: Readonly<Record<string, string>> = {
  ".avsc": "avro",
  ".avro": "avro",
  ".proto": "protobuf",
  ".json": "json",
};

export async function list(options: SchemaOptions, selected: string | undefined): Promise<void> {
  const call = await connectRegistry(options);
  const query = `deleted=${options.deleted === true}&latestOnly=${selected === undefined}&subjectPrefix=${encodeURIComponent(selected ?? "")}`;
  const rows = (await call<VersionView[]>("GET", `/schemas?${query}`))
    .filter(({ subject }) => subject === (selected ?? subject))
    .map(({ subject, version, id, schemaType = "AVRO", deleted = false }) => ({
      subject,
      version,
      id,
      schemaType,
      deleted,
    }));
  if (selected !== undefined && rows.length === 0)
    throw new CommandError(
      CommandExit.notFound,
      `unknown subject "${selected}"`,
      "list the subjects: pyralog schema list",
    );
  await show(parseFormat(options.output), rows, rows, [
    { header: "SUBJECT", value: ({ subject }) => subject },
    { header: "VERSION", value: ({ version }) => version },
    { header: "ID", value: ({ id }) => `${id}` },
    { header: "TYPE", value: ({ schemaType }) => schemaType },
    {
      header: "DELETED",
      value: ({ deleted }) => (deleted ? "yes" : "no"),
      wide: options.deleted !== true,
    },
  ]);
}

export async function get(
  options: SchemaOptions,
  subject: string | undefined,
  version: string,
): Promise<void> {
  const format = parseFormat(options.output);
  if ((subject === undefined) === (options.id === undefined))
    throw usageError("give either a subject or --id", "pyralog schema get --help");
  const path =
    options.id === undefined
      ? pathOf("subjects", subject, "versions", version)
      : pathOf("schemas", "ids", parseCount(options.id, "--id"));
  const found = await (await connectRegistry(options))<{ schema: string }>("GET", path);
  if (format === "json" || format === "yaml") return showOne(format, found, []);
  await writeOutput(`${found.schema.trimEnd()}\n`);
}

async function readSchema(options: SchemaOptions, file: string) {
  const type = options.type ?? typesByExtension[extname(file)];
  if (type === undefined)
    throw usageError(`the format of "${file}" is unknown`, "use --type avro, protobuf or json");
  const references = (options.reference ?? []).map((text) => {
    const [name, target] = parsePair(text, "--reference");
    return { name, version: -1, ...parseSubjectVersion(target) };
  });
  return {
    schemaType: type.toUpperCase(),
    references,
    schema: decodeText(await (file === "-" ? Bun.stdin : Bun.file(file)).bytes(), file),
  };
}

export async function create(options: SchemaOptions, subject: string, file: string): Promise<void> {
  const format = parseFormat(options.output);
  const body = await readSchema(options, file);
  const call = await connectRegistry(options);
  const query = `?normalize=${options.normalize === true}`;
  await call("POST", pathOf("subjects", subject, "versions") + query, body);
  const { version, id } = await call<VersionView>(
    "POST",
    pathOf("subjects", subject) + query,
    body,
  );
  await showOne(format, { subject, version, id }, [
    ["subject", subject],
    ["version", version],
    ["id", `${id}`],
  ]);
}

export async function check(options: SchemaOptions, subject: string, file: string): Promise<void> {
  const format = parseFormat(options.output);
  const body = await readSchema(options, file);
  const path = `${pathOf("compatibility", "subjects", subject, "versions")}?verbose=true&normalize=${options.normalize === true}`;
  const { messages } = await (await connectRegistry(options))<{ messages: string[] }>(
    "POST",
    path,
    body,
  );
  const compatible = messages.length === 0;
  await showOne(format, { compatible, messages }, [
    ["compatible", compatible ? "yes" : "no"],
    ...messages.map((each) => ["reason", each] as const),
  ]);
  if (!compatible)
    throw new CommandError(
      CommandExit.rejected,
      `${file} is incompatible with subject "${subject}"`,
      `change the schema, or the level: pyralog schema level ${subject} --set LEVEL`,
    );
}

export async function remove(
  options: SchemaOptions,
  subject: string,
  version: string | undefined,
): Promise<void> {
  const call = await connectRegistry(options);
  const what = `${version === undefined ? "" : `version ${version} of `}subject ${subject}`;
  const pathTo = (selected: number | string | undefined) =>
    pathOf("subjects", subject, ...(selected === undefined ? [] : ["versions", selected]));
  await confirm(
    `${options.permanent ? "Permanently delete" : "Soft-delete"} ${what}?`,
    options.yes === true,
  );
  const softDelete = call<number | number[]>("DELETE", pathTo(version));
  if (options.permanent) {
    // It may be soft-deleted already. "latest" means another version after a soft delete.
    const deleted = await ignoreNotFound(softDelete);
    await call(
      "DELETE",
      `${pathTo(typeof deleted === "number" ? deleted : version)}?permanent=true`,
    );
  } else await softDelete;
  printMessage(`deleted ${what}`);
}

export async function level(options: SchemaOptions, subject: string | undefined): Promise<void> {
  const format = parseFormat(options.output);
  const call = await connectRegistry(options);
  const path = pathOf("config", subject);
  if (options.set !== undefined) await call("PUT", path, { compatibility: options.set });
  if (options.unset) await ignoreNotFound(call("DELETE", path));
  const config = await call<{ compatibilityLevel: string }>("GET", `${path}?defaultToGlobal=true`);
  await showOne(format, config, [[subject ?? "global", config.compatibilityLevel]]);
}
