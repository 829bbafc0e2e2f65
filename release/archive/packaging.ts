// The files that ship with the executable. Those in release/packaging are templates with variables
// in double braces. An undefined variable fails the release.

import { cpSync, existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { version } from "../../package.json" with { type: "json" };
import { schema, template } from "../../src/server/config/config_report.ts";
import { manual } from "../codegen/manual.ts";
import { runStep, root } from "../build/progress.ts";
import { downloadUrl, repositoryUrl } from "./repository.ts";

export type Values = ReadonlyMap<string, string>;

const defaults: Values = new Map([
  ["version", version],
  ["homepage", repositoryUrl ?? ""],
  ["url", downloadUrl ?? ""],
]);

export function render(file: string, values: Values = new Map()): string {
  const text = readFileSync(join(root, "release", "packaging", file), "utf8");
  return text.replace(/\{\{([^}]*)\}\}/g, (_, name: string) => {
    const value = values.get(name) ?? defaults.get(name);
    if (value === undefined) throw new Error(`release/packaging/${file}: no value for {{${name}}}`);
    return value;
  });
}

/** The commented-out schema directive and the line that introduces it. */
const schemaHint = /^# .*\n#\s+(#:schema .*)\n/m;

/** The output of `pyralog config init`, with the editor schema directive enabled. */
function nodeConfiguration(): string {
  const text = template();
  const line = schemaHint.exec(text)?.[1];
  if (line === undefined) throw new Error("the configuration template has no #:schema line");
  // The data belongs beside the executable, not in etc.
  const body = text
    .replace(schemaHint, "")
    .replace(/^# ?data_dir = .*/m, 'data_dir = "../pyralog-data"');
  return `${line}\n${body}`;
}

const documents = ["README.md", "LICENSE", "CHANGELOG.md", "SECURITY.md", "docs", "proto/pyralog"];

/** Copies the user documentation. A link to a file that the archive omits keeps only its text. */
function copyDocuments(folder: string): void {
  const filter = (source: string) => source !== join(root, "docs/adr");
  for (const path of documents)
    cpSync(join(root, path), join(folder, path), { recursive: true, filter });
  for (const path of new Bun.Glob("**/*.md").scanSync({ cwd: folder, absolute: true })) {
    const text = readFileSync(path, "utf8")
      .replace(/^ *<!--.*?-->\n/gms, "")
      .replace(/\[([^\]]+)\]\(([\w./-]+)(?:#[^)]*)?\)/g, (link, label: string, target: string) =>
        existsSync(join(dirname(path), target)) ? link : label,
      );
    writeFileSync(path, text);
  }
}

/** Renders one node of etc/cluster-3. The ports must match the peer list in cluster.toml. */
function clusterConfiguration(node: number): string {
  const ports = { kafka: 9091 + node, http: 8079 + node, peer: 7060 + 10 * node };
  const values = Object.entries({ node, ...ports });
  return render("cluster.toml", new Map(values.map(([name, value]) => [name, `${value}`])));
}

const completions = { bash: "pyralog.bash", zsh: "_pyralog", fish: "pyralog.fish" } as const;

/**
 * Copies the Helm chart. Its templates are not rendered here, because Helm uses the same braces.
 */
export function copyChart(folder: string): void {
  cpSync(join(root, "release", "packaging", "chart"), folder, { recursive: true });
  writeFileSync(join(folder, "Chart.yaml"), render("chart/Chart.yaml"));
  cpSync(join(root, "release/packaging/monitoring/alerts.yaml"), join(folder, "files/alerts.yaml"));
}

/** Fills the folder of an archive with everything but the executable. */
export async function addSupportFiles(
  target: string,
  folder: string,
  notice: string,
  date: Date,
): Promise<void> {
  const write = (path: string, text: string): void => {
    mkdirSync(dirname(join(folder, path)), { recursive: true });
    writeFileSync(join(folder, path), text);
  };
  copyDocuments(folder);
  write("NOTICE", notice);
  write("etc/node.toml", nodeConfiguration());
  write("etc/node.schema.json", `${JSON.stringify(schema(), null, 2)}\n`);
  for (const node of [1, 2, 3]) write(`etc/cluster-3/${node}.toml`, clusterConfiguration(node));
  write("share/k8s/pyralog.yaml", render("pyralog.yaml"));
  copyChart(join(folder, "share/helm/pyralog"));
  for (const name of ["dashboard.json", "alerts.yaml"])
    write(
      `share/monitoring/${name}`,
      readFileSync(join(root, "release/packaging/monitoring", name), "utf8"),
    );
  write("share/systemd/pyralog.service", render("pyralog.service"));
  write("share/man/man1/pyralog.1", manual(version, date));
  for (const [shell, name] of Object.entries(completions)) {
    // The command line imports the library, which a fresh clone has only for the release's targets.
    const command = [
      process.execPath,
      `--conditions=pyralog-${target}`,
      "src/main.ts",
      "completion",
      shell,
    ];
    write(`share/completions/${name}`, (await runStep(command, `completion of ${shell}`)).text);
  }
}
