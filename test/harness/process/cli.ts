// Runs the `pyralog` command line as a process and captures its output and exit code.

import { nodeCommand } from "../servers/pyralog.ts";

export interface CliRun {
  readonly code: number;
  readonly out: string;
  readonly err: string;
}

export interface CliOptions {
  readonly input?: string | Blob;
  readonly env?: Readonly<Record<string, string>>;
  readonly cwd?: string;
}

const runMsMax = 300_000;

/** Returns the environment without the developer's own Pyralog and color settings. */
export function cleanEnvironment(
  overrides: Readonly<Record<string, string>> = {},
): Record<string, string> {
  const env: Record<string, string> = {};
  for (const [name, value] of Object.entries(process.env)) {
    const isSetting =
      name.startsWith("PYRALOG_") || name === "NO_COLOR" || name === "CLICOLOR_FORCE";
    if (!isSetting && value !== undefined) env[name] = value;
  }
  return { ...env, XDG_CONFIG_HOME: "/nonexistent", ...overrides };
}

/** A command that keeps running in the background. */
export class RunningCli {
  readonly #child: Bun.Subprocess<"pipe", "pipe", "pipe">;
  readonly #reads: Promise<unknown>;
  out = "";
  err = "";

  constructor(args: readonly string[], { env = {} } = {}) {
    this.#child = Bun.spawn([...nodeCommand(), ...args], {
      stdin: "pipe",
      stdout: "pipe",
      stderr: "pipe",
      env: { ...cleanEnvironment(), ...env },
      timeout: runMsMax,
    });
    this.#reads = Promise.all([
      this.#read(this.#child.stdout, (text) => (this.out += text)),
      this.#read(this.#child.stderr, (text) => (this.err += text)),
    ]);
  }

  async #read(stream: ReadableStream<Uint8Array>, append: (text: string) => void): Promise<void> {
    const decoder = new TextDecoder();
    for await (const chunk of stream) append(decoder.decode(chunk, { stream: true }));
  }

  get pid(): number {
    return this.#child.pid;
  }

  /** Writes to stdin and leaves it open. */
  async type(text: string): Promise<void> {
    await this.#child.stdin.write(text);
    await this.#child.stdin.flush();
  }

  signal(name: NodeJS.Signals): void {
    this.#child.kill(name);
  }

  /** Waits for the process to exit and its output to drain, and returns the exit code. */
  async waitForExit(): Promise<number> {
    await this.#reads;
    return this.#child.exited;
  }
}

export async function cli(args: readonly string[], options: CliOptions = {}): Promise<CliRun> {
  const { input = "" } = options;
  const child = Bun.spawn([...nodeCommand(), ...args], {
    stdin: typeof input === "string" ? new Blob([input]) : input,
    stdout: "pipe",
    stderr: "pipe",
    env: cleanEnvironment(options.env),
    timeout: runMsMax,
    ...(options.cwd === undefined ? {} : { cwd: options.cwd }),
  });
  const [out, err, code] = await Promise.all([
    new Response(child.stdout).text(),
    new Response(child.stderr).text(),
    child.exited,
  ]);
  return { code, out, err };
}
