// `bun run docs` writes what documents say about the code from the code: the table of Kafka APIs in
// the README and docs/operating/configuration.md. House laws compare them with what it would write.

import { join } from "node:path";
import { ranges } from "../../src/core/broker/apis.ts";
import { brokerConfigByName, documentationOf } from "../../src/core/metadata/metadata.ts";
import {
  defaultWords,
  doorLimits,
  kafkaPaths,
  ownSettings,
} from "../../src/server/config/config.ts";
import { keyByPath } from "../../src/server/config/config_keys.ts";
import { problemTypes } from "../../src/server/gateway/problems.ts";
import { apis } from "../../src/wire/apis.ts";
import { compatibilityDocument, compatibilityPath } from "../../test/differential/document.ts";
import { root, say } from "../build/progress.ts";

const start = "<!-- apis: written by `bun run docs` -->\n";
const end = "<!-- apis end -->\n";

/** Versions below the table's own are advertised for clients that look at the range only. */
function versionsOf(key: number, [min, max]: readonly [number, number]): string {
  const advertised = ranges.find(({ apiKey }) => apiKey === key)?.minVersion ?? min;
  const spoken = min === max ? `${min}` : `${min}-${max}`;
  return advertised === min ? spoken : `${spoken} (advertised from ${advertised})`;
}

export function supportTable(): string {
  const rows = Object.entries(apis)
    .map(([name, { key, versions }]) => ({ name, key, versions: versionsOf(key, versions) }))
    .sort((a, b) => a.key - b.key)
    .map(({ name, key, versions }) => `| ${key} | ${name} | ${versions} |\n`);
  return `| key | API | versions |\n|--:|:--|:--|\n${rows.join("")}`;
}

/** What stands between the marks; null where a mark is missing. */
export function tableIn(readme: string): string | null {
  const from = readme.indexOf(start);
  const to = readme.indexOf(end);
  return from < 0 || to < from ? null : readme.slice(from + start.length, to);
}

function cell(text: string): string {
  return text.replaceAll("|", "\\|");
}

function sectionTables(): string {
  const bySection = Map.groupBy(keyByPath, ([path]) => path.slice(0, path.lastIndexOf(".")));
  return [...bySection]
    .map(([section, keys]) => {
      const rows = keys.map(([path, key]) => {
        const name = path.slice(section.length + 1);
        const unset = key.default === null || JSON.stringify(key.default) === "[]";
        const always = unset ? "not set" : `\`${JSON.stringify(key.default)}\``;
        const value = defaultWords(path) ?? always;
        const inert = key.inert === null ? "" : ` Changes nothing: ${key.inert}.`;
        const mark = key.reloadable ? " ↻" : "";
        return `| \`${name}\`${mark} | ${value} | ${cell(key.documentation + inert)} |\n`;
      });
      return `### [${section}]\n\n| key | default | meaning |\n|:--|:--|:--|\n${rows.join("")}`;
    })
    .join("\n");
}

function kafkaTable(): string {
  const rows = [...kafkaPaths]
    .filter(([, name]) => !ownSettings.has(name))
    .map(([path, name]) => {
      const spec = brokerConfigByName.get(name);
      const value = spec?.default ?? null;
      const shown = defaultWords(path) ?? (value === null ? "not set" : `\`${value}\``);
      const mark = doorLimits.has(name) ? " ↻" : "";
      return `| \`${path.slice("kafka.".length)}\`${mark} | ${shown} | ${cell(spec === undefined ? "" : documentationOf(spec))} |\n`;
    });
  return `| key | default | meaning |\n|:--|:--|:--|\n${rows.join("")}`;
}

export function configurationDocument(): string {
  return `# Configuration

Written by \`bun run docs\` from the tables that the node reads its configuration by.

\`pyralog --config node.toml\` reads a file. Every key can also be given as \`PYRALOG_SECTION_KEY\` in the environment (\`[storage.cache] max_size\` is \`PYRALOG_STORAGE_CACHE_MAX_SIZE\`) and as \`--set section.key=value\`. Defaults are overridden by the file, the file by the environment, the environment by \`--set\`.

An unknown key stops the start with the place and the nearest known name; the exit code is 2. An unknown \`PYRALOG_\` variable is a warning.

SIGHUP reads all of it again. What is marked ↻ changes at once; the log names what changed and what waits for a restart. A configuration that is wrong changes nothing.

## Sections

${sectionTables()}
## [kafka]

Kafka's broker settings under Kafka's names with \`_\` for \`.\`, and Kafka's defaults. DescribeConfigs shows them with Kafka's names.

${kafkaTable()}`;
}

export const problemsPath = "docs/operating/problems.md";

export function problemsDocument(): string {
  const rows = [...problemTypes].map(([slug, { status, title, kafkaCodes, retryable }]) => {
    const codes = kafkaCodes.join(", ");
    return `| ${status} | \`${slug}\` | ${title} | ${codes} | ${retryable ? "yes" : ""} |\n`;
  });
  return `# Problems

Written by \`bun run docs\` from the table that the HTTP API answers by.

An answer that is a no is an \`application/problem+json\` (RFC 9457). Its \`type\` is \`https://pyralog.dev/problems/\` with a name of this table, \`detail\` says what was wrong and ends with what to do next, and \`kafkaCode\` is the code that a Kafka client would have got. A node explains a type at \`/problems/NAME\`. RPC errors carry the same types.

| status | type | meaning | Kafka's codes | may succeed later |
|--:|:--|:--|:--|:--|
${rows.join("")}`;
}

export const configurationPath = "docs/operating/configuration.md";

if (import.meta.main) {
  const path = join(root, "README.md");
  const readme = await Bun.file(path).text();
  const old = tableIn(readme);
  if (old === null) throw new Error("README.md has lost the marks of its API table");
  await Bun.write(path, readme.replace(start + old + end, start + supportTable() + end));
  await Bun.write(join(root, configurationPath), configurationDocument());
  await Bun.write(join(root, problemsPath), problemsDocument());
  await Bun.write(join(root, compatibilityPath), compatibilityDocument());
  say(`written: README.md, ${configurationPath}, ${problemsPath}, ${compatibilityPath}`);
}
