// A sandbox with one writable folder and a private loopback network. It proves that a program
// writes nowhere else, and lets it use its default ports.

import assert from "node:assert";
import { readdirSync, readlinkSync } from "node:fs";
import { needRoot } from "../tier.ts";
import { needTool } from "../tools/tools.ts";
import { until } from "../until.ts";
import { cleanEnvironment } from "./cli.ts";

/** $1 is the writable folder. The script fails if any other mount cannot be made read-only. */
const setupScript = `set -e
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

export interface SandboxResult {
  readonly code: number | null;
  /** Interleaved stdout and stderr. */
  readonly text: string;
}

export class SandboxProcess {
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

  /** Signals the whole process group, as a terminal does for Ctrl-C. */
  kill(signal: NodeJS.Signals): void {
    if (this.running) process.kill(-this.#child.pid, signal);
  }

  interrupt(): Promise<SandboxResult> {
    this.kill("SIGINT");
    return this.end();
  }

  async end(): Promise<SandboxResult> {
    await this.#done;
    await this.#child.exited;
    return { code: this.#child.exitCode, text: this.#text };
  }
}

export class Sandbox {
  readonly folder: string;
  readonly #init: Bun.Subprocess;
  readonly #processes: SandboxProcess[] = [];

  private constructor(folder: string, init: Bun.Subprocess) {
    this.folder = folder;
    this.#init = init;
  }

  static async open(folder: string): Promise<Sandbox> {
    needRoot("create mount and network namespaces");
    needTool("ip", "iproute2");
    const command = ["unshare", "--mount", "--net", "sh", "-c", setupScript, "enclose", folder];
    const init = Bun.spawn(command, { stdin: "ignore", stdout: "pipe", stderr: "inherit" });
    const { value } = await init.stdout.getReader().read();
    if (!new TextDecoder().decode(value).startsWith("enclosed")) {
      throw new Error("could not create the sandbox; see the error above");
    }
    return new Sandbox(folder, init);
  }

  /** Starts a shell command in `folder`, which must be inside the sandbox's folder. */
  start(line: string, folder = this.folder): SandboxProcess {
    const inside = ["nsenter", `--target=${this.#init.pid}`, "--mount", "--net", "--"];
    // The shell survives SIGINT so that it can report the command's exit code.
    const script = `trap : INT; cd "$0" && { ${line}\n} 2>&1`;
    const command = [...inside, "sh", "-c", script, folder];
    const options = { stdin: "ignore", stdout: "pipe", stderr: "inherit" } as const;
    const child = new SandboxProcess(
      Bun.spawn(command, { ...options, env: cleanEnvironment(), detached: true }),
    );
    this.#processes.push(child);
    return child;
  }

  run(line: string, folder = this.folder): Promise<SandboxResult> {
    return this.start(line, folder).end();
  }

  /** Like `close`, but also kills the daemons that commands left behind, and waits for them. */
  async killAll(): Promise<void> {
    await killNamespace(this.#init.pid);
  }

  close(): void {
    for (const each of this.#processes) each.kill("SIGKILL");
    this.#init.kill("SIGKILL");
  }
}

/** Kills every process in the network namespace of `initPid`, and waits for all but that one. */
export async function killNamespace(initPid: number): Promise<void> {
  // The init process goes last, because the kernel reuses the ID of an empty namespace.
  const namespace = readlinkSync(`/proc/${initPid}/ns/net`);
  // If the init process has exited, its pid may now belong to a process outside the sandbox.
  assert(namespace !== readlinkSync("/proc/self/ns/net"), "the process is in a sandbox");
  const killIfInside = (pid: number): boolean => {
    try {
      return readlinkSync(`/proc/${pid}/ns/net`) === namespace && process.kill(pid, "SIGKILL");
    } catch {
      return false; // The process has exited.
    }
  };
  await until("the sandbox is empty", () => {
    const pids = readdirSync("/proc")
      .map(Number)
      .filter((pid) => pid > 0 && pid !== initPid);
    return pids.filter(killIfInside).length === 0;
  });
  process.kill(initPid, "SIGKILL");
}
