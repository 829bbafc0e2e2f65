// `pyralog config`: writes, validates and shows a node's configuration. The server's parser is
// passed in as `ConfigService`.

import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { plural } from "../text/plural.ts";
import { CommandError, CommandExit } from "./command_error.ts";
import { type Format, writeOutput, show, printMessage } from "./terminal.ts";
import { decodeText } from "../text/decode.ts";

/** An effective configuration value and its source. */
export interface Origin {
  /** "storage.cache.max_size" */
  readonly path: string;
  readonly value: unknown;
  /** "default", "node.toml:3", "PYRALOG_SERVER_NODE_ID", "--set". */
  readonly origin: string;
}

/** The server's configuration parser. Invalid input throws an error named ConfigError. */
export interface ConfigService {
  /** A documented file with every key, with defaults commented out. */
  template(): string;
  /** JSON schema of the file, for editors. */
  schema(): object;
  /** Converts the text of a server.properties file. `manualCount` configs need a person. */
  convertProperties(text: string): { readonly toml: string; readonly manualCount: number };
  /** Every key with its effective value. Calls `warn` for settings that have no effect. */
  origins(
    file: string | null,
    set: readonly string[],
    warn: (line: string) => void,
  ): readonly Origin[];
}

function warn(line: string): void {
  printMessage(`pyralog: warning: ${line}`);
}

export async function init(
  service: ConfigService,
  file: string,
  { force }: { readonly force?: boolean },
): Promise<void> {
  if (file === "-") return writeOutput(service.template());
  if (existsSync(file) && force !== true) {
    const next = "choose another name, or use --force to overwrite it";
    throw new CommandError(CommandExit.failed, `${file} already exists`, next);
  }
  writeFileSync(file, service.template());
  printMessage(`wrote ${file}; start a node with: pyralog --config ${file}`);
}

export async function convert(service: ConfigService, file: string): Promise<void> {
  const { toml, manualCount } = service.convertProperties(decodeText(readFileSync(file), file));
  await writeOutput(toml);
  if (manualCount > 0)
    warn(`convert ${plural(manualCount, "config")} by hand; see the comments at the top`);
}

export function showSchema(service: ConfigService): Promise<void> {
  return writeOutput(`${JSON.stringify(service.schema(), null, 2)}\n`);
}

export function check(
  service: ConfigService,
  file: string | null,
  { set }: { readonly set: readonly string[] },
): void {
  service.origins(file, set, warn);
  printMessage(`${file ?? "the configuration"} is valid`);
}

export async function showConfig(
  service: ConfigService,
  format: Format,
  file: string | null,
  options: {
    readonly set: readonly string[];
    readonly origin?: boolean;
    readonly changed?: boolean;
  },
): Promise<void> {
  const all = service
    .origins(file, options.set, warn)
    .filter(({ origin }) => options.changed !== true || origin !== "default");
  const data = Object.fromEntries(
    all.map(({ path, value, origin }) => [
      path,
      options.origin === true ? { value, origin } : value,
    ]),
  );
  await show(format, data, all, [
    { header: "KEY", value: ({ path }) => path },
    { header: "VALUE", value: ({ value }) => (value === null ? "" : JSON.stringify(value)) },
    ...(options.origin === true
      ? [{ header: "ORIGIN", value: ({ origin }: Origin) => origin }]
      : []),
  ]);
}
