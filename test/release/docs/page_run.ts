// Executes the steps of one page in a sandbox, where the examples can use their default ports.

import { mkdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { version } from "../../../package.json" with { type: "json" };
import { output, removeScratchDir, scratchDir } from "../../harness/process/child.ts";
import { Sandbox, type SandboxProcess } from "../../harness/process/sandbox.ts";
import { needMinio } from "../../harness/servers/object_stores.ts";
import { kafkaLibs } from "../../harness/tools/kafka_jars.ts";
import { needPrometheus } from "../../harness/tools/monitoring.ts";
import { needLatestNpm, needTool, root, run } from "../../harness/tools/tools.ts";
import { until } from "../../harness/until.ts";
import { type CommandStep, isShownOutput, type Step } from "./markdown.ts";

const commandMsMax = 120_000;
const retryDelayMs = 500;
/** The sandbox is read-only outside its folder, so these paths move into it. */
const systemPaths = /(?<![\w.])\/((etc|opt|var\/lib)\/pyralog|backup)\b/g;

/** Installs a program if a page's commands name it, and returns its path. */
const programs: Readonly<Record<string, () => string>> = {
  kcat: () => needTool("kcat", "kcat"),
  jq: () => needTool("jq", "jq"),
  openssl: () => needTool("openssl", "openssl"),
  go: () => needTool("go", "golang-go"),
  mvn: () => needTool("mvn", "maven"),
  java: () => needTool("javac", "default-jdk-headless"),
  prometheus: () => needPrometheus("prometheus"),
  minio: needMinio,
};

type OutputListener = (step: CommandStep, output: string) => void;

interface Started {
  readonly step: CommandStep;
  /** Its `text` is the standard output. */
  readonly process: SandboxProcess;
  readonly stderrPath: string;
}

function fullOutput({ process, stderrPath }: Started): string {
  return readFileSync(stderrPath, "utf8") + process.text;
}

/** A page may omit the start or all of standard error, where slow commands report progress. */
function hasShownOutput({ step, process, stderrPath }: Started): boolean {
  const lines = `${readFileSync(stderrPath, "utf8")}\n`.split("\n");
  return lines.some((_, from) => isShownOutput(step, lines.slice(from).join("\n") + process.text));
}

/** Creates the working directory, which looks like an unpacked archive next to a clone. */
function prepareFolder(folder: string, unpacked: string, steps: readonly Step[]): void {
  const cwd = join(folder, "example");
  for (const path of ["example", "logs", "etc/pyralog", "backup"])
    mkdirSync(join(folder, path), { recursive: true });
  for (const name of ["pyralog", "etc", "share", "proto"])
    symlinkSync(join(unpacked, name), join(cwd, name));
  symlinkSync(join(root, "dist"), join(cwd, "dist"));
  symlinkSync(root, join(folder, "pyralog"));

  needTool("curl", "curl");
  writeFileSync(join(folder, ".curlrc"), "silent\nshow-error\nfail-with-body\n");
  const script = steps.flatMap(({ kind, text }) => (kind === "command" ? [text] : [])).join("\n");
  const toolFolders = Object.entries(programs)
    .filter(([name]) => new RegExp(`(\\b|_)${name}\\b`).test(script))
    .map(([, install]) => dirname(install()));
  const variables = Object.entries({
    PAGE: folder,
    PATH: [
      unpacked,
      join(root, "node_modules/.bin"),
      needLatestNpm(),
      process.env["PATH"],
      ...toolFolders,
    ].join(":"),
    KAFKA_LIBS: /kafka-\S+\.sh/.test(script) ? kafkaLibs() : "",
    // No other command may need a temporary directory.
    ...(script.includes("pyralog recover") && { TMPDIR: folder }),
  }).map(([name, value]) => `export ${name}='${value}'\n`);
  writeFileSync(join(folder, "state.sh"), `${variables.join("")}cd '${cwd}'\n`);
}

class PageRun {
  readonly #sandbox: Sandbox;
  readonly #background: Started[] = [];
  readonly #onOtherOutput: OutputListener | undefined;
  #scriptCount = 0;

  constructor(sandbox: Sandbox, onOtherOutput?: OutputListener) {
    this.#sandbox = sandbox;
    this.#onOtherOutput = onOtherOutput;
  }

  async run(step: Step): Promise<void> {
    if (step.kind === "file")
      writeFileSync(join(this.#sandbox.folder, "example", step.name), this.#relocate(step.text));
    if (step.kind !== "command") return;
    if (step.text.endsWith(" &")) return void this.#startInBackground(step);
    // A reader waits for the nodes to start before typing the next command.
    for (const started of this.#background)
      if (/pyralog --config/.test(started.step.text))
        await waitForOutput(started, () => fullOutput(started).includes("ready in"));
    if (step.flags.includes("install")) await output(["bash", this.#writeScript(step.text)]);
    else if (step.flags.includes("keeps-running"))
      await waitForOutput(this.#startInBackground(step), hasShownOutput);
    else await this.#runToCompletion(step);
  }

  /** Presses Ctrl-C in every command that still runs, newest first. */
  async finish(): Promise<void> {
    for (const started of this.#background.toReversed()) {
      const { code } = await started.process.interrupt();
      // Other programs, such as curl and npx, report the signal.
      if (code === 0 || (code === 130 && !started.step.text.includes("pyralog"))) continue;
      throw new Error(`${started.step.text} exited with ${code}:\n${fullOutput(started)}`);
    }
  }

  async #runToCompletion(step: CommandStep): Promise<void> {
    const deadline = performance.now() + commandMsMax;
    for (;;) {
      const started = this.#start(step, `${step.text}\nsave_state`);
      const timer = setTimeout(() => started.process.kill("SIGKILL"), commandMsMax);
      const { code } = await started.process.end();
      clearTimeout(timer);
      if (code === 0 && hasShownOutput(started)) return;
      if (!step.flags.includes("retry") || performance.now() > deadline) {
        if (code === 0 && this.#onOtherOutput)
          return this.#onOtherOutput(step, fullOutput(started));
        throw new Error(`exited with ${code ?? "a timeout"} and printed:\n${fullOutput(started)}`);
      }
      await Bun.sleep(retryDelayMs);
    }
  }

  #startInBackground(step: CommandStep): Started {
    const started = this.#start(step, `exec ${step.text.replace(/ &$/, "")}`);
    this.#background.push(started);
    return started;
  }

  #start(step: CommandStep, command: string): Started {
    const script = this.#writeScript(command);
    const stderrPath = `${script}.stderr`;
    writeFileSync(stderrPath, "");
    return { step, stderrPath, process: this.#sandbox.start(`bash ${script} 2> ${stderrPath}`) };
  }

  #writeScript(command: string): string {
    const { folder } = this.#sandbox;
    this.#scriptCount += 1;
    const path = join(folder, `command-${this.#scriptCount}.sh`);
    const prelude = join(import.meta.dir, "prelude.sh");
    writeFileSync(path, `. '${folder}/state.sh'\n. '${prelude}'\n${this.#relocate(command)}\n`);
    return path;
  }

  #relocate(text: string): string {
    return text.replace(systemPaths, (path) => join(this.#sandbox.folder, path));
  }
}

async function waitForOutput(
  started: Started,
  isExpected: (started: Started) => boolean,
): Promise<void> {
  const { step, process } = started;
  const isSettled = () => isExpected(started) || !process.running;
  await until("the output appears", isSettled, commandMsMax).catch(() => process.kill("SIGKILL"));
  if (!isExpected(started)) throw new Error(`${step.text} printed:\n${fullOutput(started)}`);
}

/** Unpacks the archive in dist/release into the folder, and returns the path of its contents. */
export function unpackRelease(folder: string): string {
  const name = `pyralog-v${version}-linux-${process.arch}`;
  run(["tar", "xzf", join(root, "dist/release", `${name}.tar.gz`)], folder);
  return join(folder, name);
}

/**
 * Runs the steps with the release in `unpacked`. Throws with the line of the first that fails. With
 * `onOtherOutput`, a command that succeeds may print something else than the page shows.
 */
export async function runPage(
  steps: readonly Step[],
  unpacked: string,
  onOtherOutput?: OutputListener,
): Promise<void> {
  const folder = scratchDir("docs");
  prepareFolder(folder, unpacked, steps);
  const sandbox = await Sandbox.open(folder);
  try {
    const page = new PageRun(sandbox, onOtherOutput);
    for (const step of steps) {
      await page.run(step).catch((error: unknown) => {
        const logs = [...new Bun.Glob("logs/*").scanSync(folder)].map(
          (path) => `${path}: ${readFileSync(join(folder, path), "utf8").slice(-600)}`,
        );
        throw new Error([`line ${step.line}: ${step.text}`, String(error), ...logs].join("\n"));
      });
    }
    await page.finish();
  } finally {
    await sandbox.killAll();
    removeScratchDir(folder);
  }
}
