// A place with one folder that can be written and a loopback network of its own: a program that works
// here needs nothing else, and may take the ports that it has by default.

import { needRoot } from "./tier.ts";
import { needTool } from "./tools.ts";
import { cleanEnvironment } from "./cli.ts";

/** $1 is the folder. A mount that cannot be made read-only ends it. */
const enclose = `set -e
ip link set lo up
mount --make-rprivate /
mount --bind "$1" "$1"
findmnt --raw --noheadings --output TARGET | while read -r target; do
  case $target in
    "$1" | /proc | /proc/*) ;;
    *) mount -o remount,bind,ro "$target" ;;
  esac
done
echo enclosed
exec sleep infinity`;

export interface EnclosedRun {
  readonly code: number | null;
  /** Of both streams, in order. */
  readonly text: string;
}

export class Enclosed {
  readonly #child: Bun.Subprocess<"ignore", "pipe", "inherit">;
  #text = "";
  #done: Promise<void>;

  constructor(child: Bun.Subprocess<"ignore", "pipe", "inherit">) {
    this.#child = child;
    this.#done = this.#read();
  }

  async #read(): Promise<void> {
    const decoder = new TextDecoder();
    for await (const chunk of this.#child.stdout) {
      this.#text += decoder.decode(chunk, { stream: true });
    }
  }

  get text(): string {
    return this.#text;
  }

  get running(): boolean {
    return this.#child.exitCode === null && this.#child.signalCode === null;
  }

  /** To everything that the command has started, as a terminal does with Ctrl-C. */
  kill(signal: NodeJS.Signals): void {
    if (this.running) process.kill(-this.#child.pid, signal);
  }

  interrupt(): Promise<EnclosedRun> {
    this.kill("SIGINT");
    return this.end();
  }

  async end(): Promise<EnclosedRun> {
    await this.#done;
    await this.#child.exited;
    return { code: this.#child.exitCode, text: this.#text };
  }
}

export class Enclosure {
  readonly folder: string;
  readonly #holder: Bun.Subprocess;
  readonly #started: Enclosed[] = [];

  private constructor(folder: string, holder: Bun.Subprocess) {
    this.folder = folder;
    this.#holder = holder;
  }

  static async open(folder: string): Promise<Enclosure> {
    needRoot("create mount and network namespaces");
    needTool("ip", "iproute2");
    const command = ["unshare", "--mount", "--net", "sh", "-c", enclose, "enclose", folder];
    const holder = Bun.spawn(command, { stdin: "ignore", stdout: "pipe", stderr: "inherit" });
    const { value } = await holder.stdout.getReader().read();
    if (!new TextDecoder().decode(value).startsWith("enclosed")) {
      throw new Error("the place could not be closed off; the reason stands above");
    }
    return new Enclosure(folder, holder);
  }

  /** Starts a line of shell in `folder`, which lies in the folder of the place. */
  start(line: string, folder = this.folder): Enclosed {
    const inside = ["nsenter", `--target=${this.#holder.pid}`, "--mount", "--net", "--"];
    // The shell stays for the exit code of what Ctrl-C ends.
    const script = `trap : INT; cd "$0" && { ${line}\n} 2>&1`;
    const command = [...inside, "sh", "-c", script, folder];
    const options = { stdin: "ignore", stdout: "pipe", stderr: "inherit" } as const;
    const started = new Enclosed(
      Bun.spawn(command, { ...options, env: cleanEnvironment(), detached: true }),
    );
    this.#started.push(started);
    return started;
  }

  run(line: string, folder = this.folder): Promise<EnclosedRun> {
    return this.start(line, folder).end();
  }

  close(): void {
    for (const each of this.#started) each.kill("SIGKILL");
    this.#holder.kill("SIGKILL");
  }
}
