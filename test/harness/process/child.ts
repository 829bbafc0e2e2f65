// Child processes, scratch directories and free ports. Children are killed when this process exits,
// even if it is killed with SIGKILL.

import { closeSync, mkdtempSync, openSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

const children = new Set<Child>();
const running = new Set<Bun.Subprocess>();
const scratchDirs = new Set<string>();

export interface ChildOptions {
  readonly command: readonly string[];
  /** The file that receives both stdout and stderr. */
  readonly logPath: string;
  readonly env?: Readonly<Record<string, string>>;
  readonly cwd?: string;
  /** The standard input. It is empty by default. */
  readonly input?: ReadableStream<Uint8Array>;
  /** Set to false to skip the `setpriv --pdeathsig` wrapper, which adds to the startup time. */
  readonly guarded?: boolean;
  /** Opens an IPC channel, and receives its messages. */
  readonly onMessage?: (message: unknown) => void;
}

export class Child {
  readonly pid: number;
  readonly #process: Bun.Subprocess;
  readonly #logPath: string;

  constructor(options: ChildOptions) {
    const log = openSync(options.logPath, "a");
    // The kernel kills the child when this process dies in a way that runs no exit handler.
    const setpriv = options.guarded === false ? null : Bun.which("setpriv");
    const guard = setpriv === null ? [] : [setpriv, "--pdeathsig", "KILL", "--"];
    try {
      this.#process = Bun.spawn([...guard, ...options.command], {
        stdin: options.input ?? "ignore",
        stdout: log,
        stderr: log,
        env: { ...process.env, ...options.env },
        ...(options.cwd === undefined ? {} : { cwd: options.cwd }),
        ...(options.onMessage === undefined ? {} : { ipc: options.onMessage }),
      });
    } finally {
      closeSync(log);
    }
    this.pid = this.#process.pid;
    this.#logPath = options.logPath;
    children.add(this);
  }

  get running(): boolean {
    return this.#process.exitCode === null && this.#process.signalCode === null;
  }

  /** Resolves to the exit code, or to 128 plus the signal number. */
  get exited(): Promise<number> {
    return this.#process.exited.then((code) => {
      children.delete(this);
      return code;
    });
  }

  log(): string {
    return readFileSync(this.#logPath, "utf8");
  }

  /** Requires `onMessage`. */
  send(message: object): void {
    this.#process.send(message);
  }

  kill(signal: NodeJS.Signals): void {
    if (this.running) this.#process.kill(signal);
  }

  /** Sends SIGTERM, then SIGKILL after `deadlineMs`. Returns the exit code. */
  async stop(deadlineMs = 10_000): Promise<number> {
    this.kill("SIGTERM");
    const timer = setTimeout(() => this.kill("SIGKILL"), deadlineMs);
    const code = await this.exited;
    clearTimeout(timer);
    return code;
  }
}

/** Runs a command to completion and returns its stdout. Throws on an unexpected exit code. */
export async function output(
  command: readonly string[],
  options: {
    readonly timeoutMs?: number;
    readonly env?: Readonly<Record<string, string>>;
    readonly cwd?: string;
    /** Exit codes that count as success. Defaults to [0]. */
    readonly codes?: readonly number[];
  } = {},
): Promise<string> {
  const child = Bun.spawn([...command], {
    stdin: "ignore",
    stdout: "pipe",
    stderr: "pipe",
    env: { ...process.env, ...options.env },
    ...(options.timeoutMs === undefined ? {} : { timeout: options.timeoutMs }),
    ...(options.cwd === undefined ? {} : { cwd: options.cwd }),
  });
  running.add(child);
  const [text, log, code] = await Promise.all([
    new Response(child.stdout).text(),
    new Response(child.stderr).text(),
    child.exited,
  ]);
  running.delete(child);
  if ((options.codes ?? [0]).includes(code)) return text;
  const tail = `${text}${log}`.slice(-4000);
  throw new Error(`${command.join(" ")}\nexited with ${code}:\n${tail}`);
}

process.on("exit", () => {
  for (const child of children) child.kill("SIGKILL");
  for (const child of running) child.kill("SIGKILL");
  for (const folder of scratchDirs) rmSync(folder, { recursive: true, force: true });
});

/** Creates a temporary directory that is removed when this process exits. */
export function scratchDir(name: string, parent = tmpdir()): string {
  const folder = mkdtempSync(join(parent, `pyralog-${name}-`));
  scratchDirs.add(folder);
  return folder;
}

export function removeScratchDir(folder: string): void {
  rmSync(folder, { recursive: true, force: true });
  scratchDirs.delete(folder);
}

/** Turns Ctrl-C and SIGTERM into an ordinary exit, so that the exit handler above runs. */
export function exitOnSignals(): void {
  process.on("SIGINT", () => process.exit(130));
  process.on("SIGTERM", () => process.exit(143));
}

/**
 * Polls `probe` until it returns a value. Throws with the tail of the child's log if the child
 * exits or `deadlineMs` passes.
 */
export async function waitUntil<T>(
  what: string,
  child: Child | undefined,
  deadlineMs: number,
  probe: () => Promise<T | undefined> | T | undefined,
): Promise<T> {
  const deadline = performance.now() + deadlineMs;
  for (;;) {
    const found = await probe();
    if (found !== undefined) return found;
    const log = child === undefined ? "" : `\n${child.log().slice(-3000)}`;
    if (child !== undefined && !child.running) throw new Error(`${what}: the server exited${log}`);
    if (performance.now() > deadline)
      throw new Error(`${what}: timed out after ${deadlineMs} ms${log}`);
    await Bun.sleep(20);
  }
}

const lowestPort = 20_000;
/** Linux assigns ports from here up to outgoing connections, so they are unsafe to reserve. */
const ephemeralPort = 32_768;

/** The number of test processes that may run at once. Each lane has its own port range. */
const lanes = Number(process.env["TEST_LANES"] ?? 1);

/** Ports already returned. A server that has not started yet may still need them. */
const allocatedPorts = new Set<number>();

/**
 * Returns unused loopback ports, never the same one twice, for servers that cannot bind port 0. The
 * ports come from this process's lane, so a concurrent test cannot take them.
 */
export function freePorts(count: number): readonly number[] {
  const lane = Number(process.env["TEST_LANE"] ?? 0);
  const ports = Math.floor((ephemeralPort - lowestPort) / lanes);
  const found: number[] = [];
  while (found.length < count) {
    const port = lowestPort + lane * ports + Math.floor(Math.random() * ports);
    if (!isFree(port)) continue;
    allocatedPorts.add(port);
    found.push(port);
  }
  return found;
}

/** Returns the first of `count` consecutive unused ports. */
export function freePortRange(count: number): number {
  for (;;) {
    const first = freePort();
    const others = Array.from({ length: count - 1 }, (_, i) => first + 1 + i);
    if (!others.every((port) => port < ephemeralPort && isFree(port))) continue;
    for (const port of others) allocatedPorts.add(port);
    return first;
  }
}

/** `pyralog dev` ignores lanes. Node 2 takes the first free ports from these. */
const devPorts = [27_070, 28_080, 29_092];
const devPortsEach = 20;

function isFree(port: number): boolean {
  if (allocatedPorts.has(port)) return false;
  if (devPorts.some((first) => port >= first && port < first + devPortsEach)) return false;
  try {
    Bun.listen({ hostname: "127.0.0.1", port, socket: { data() {} } }).stop(true);
    return true;
  } catch (error) {
    if (error instanceof Error && "code" in error && error.code === "EADDRINUSE") return false;
    throw error;
  }
}

export function freePort(): number {
  return freePorts(1)[0] ?? 0;
}
