// Progress output on stderr, and supervised child processes for the build and test scripts.

import { dirname, resolve } from "node:path";

export const root = resolve(dirname(Bun.fileURLToPath(import.meta.url)), "../..");
const heartbeatMs = 15_000;
const drainMsMax = 5_000;

/** A problem that the user must fix. The message explains how. */
export class SetupError extends Error {
  override readonly name = "SetupError";
}

/** Prints to stderr, leaving stdout for results. */
export function logLine(line: string): void {
  process.stderr.write(`${line}\n`);
}

export function seconds(startMs: number): string {
  return `${((performance.now() - startMs) / 1000).toFixed(1)} s`;
}

/** Prints `what` and the elapsed time every 15 s, until the returned function is called. */
export function heartbeat(what: () => string): () => void {
  const startMs = performance.now();
  const timer = setInterval(() => logLine(`  ... ${what()}, ${seconds(startMs)}`), heartbeatMs);
  return () => clearInterval(timer);
}

export interface RunOptions {
  readonly env?: Readonly<Record<string, string | undefined>>;
  /** Called with each chunk of output as it arrives. */
  readonly onText?: (text: string) => void;
  /** The process group is killed after this long. */
  readonly limitMs?: number;
}

export interface RunResult {
  /** null when a signal ended the process. */
  readonly exitCode: number | null;
  readonly signal: string | null;
  /** Standard output and standard error in order of arrival. */
  readonly text: string;
  readonly timedOut: boolean;
  /** User and system time of the process and of the descendants that it waited for. */
  readonly cpuMs: number;
}

const running = new Set<number>();

/** Each child leads its own process group, so this also kills its descendants. */
function killGroup(pid: number, signal: NodeJS.Signals): void {
  try {
    process.kill(-pid, signal);
  } catch (error) {
    if (!(error instanceof Error && "code" in error && error.code === "ESRCH")) throw error;
  }
}

const trapped = ["SIGINT", "SIGTERM", "SIGHUP"] as const;

function killChildren(signal: NodeJS.Signals): void {
  for (const pid of running) killGroup(pid, "SIGKILL");
  process.exit(signal === "SIGINT" ? 130 : 143);
}

/** Traps signals only while children run, because the calling script may handle them itself. */
function watch(pid: number): void {
  if (running.size === 0) for (const signal of trapped) process.on(signal, killChildren);
  running.add(pid);
}

function unwatch(pid: number): void {
  running.delete(pid);
  if (running.size === 0) for (const signal of trapped) process.off(signal, killChildren);
}

async function drain(
  stream: ReadableStream<Uint8Array>,
  onChunk: (text: string) => void,
): Promise<void> {
  const decoder = new TextDecoder();
  for await (const chunk of stream) onChunk(decoder.decode(chunk, { stream: true }));
}

/** Runs a command to completion, then kills any processes that it left behind. */
export async function run(
  command: readonly string[],
  options: RunOptions = {},
): Promise<RunResult> {
  const child = Bun.spawn([...command], {
    stdin: "ignore",
    stdout: "pipe",
    stderr: "pipe",
    env: { ...process.env, ...options.env },
    detached: true,
  });
  watch(child.pid);
  let timedOut = false;
  const limit =
    options.limitMs === undefined
      ? undefined
      : setTimeout(() => {
          timedOut = true;
          killGroup(child.pid, "SIGKILL");
        }, options.limitMs);
  const chunks: string[] = [];
  const onChunk = (text: string): void => {
    chunks.push(text);
    options.onText?.(text);
  };
  const drained = Promise.all([drain(child.stdout, onChunk), drain(child.stderr, onChunk)]);
  await child.exited;
  clearTimeout(limit);
  killGroup(child.pid, "SIGKILL");
  // A grandchild that left the process group could hold the pipes open forever.
  await Promise.race([drained, Bun.sleep(drainMsMax)]);
  unwatch(child.pid);
  const signal = child.signalCode === null ? null : String(child.signalCode);
  const cpuMs = Number(child.resourceUsage()?.cpuTime.total ?? 0) / 1000;
  return { exitCode: child.exitCode, signal, text: chunks.join(""), timedOut, cpuMs };
}

/** Runs a setup step with progress output. Throws `SetupError` if it fails. */
export async function runStep(command: readonly string[], what: string): Promise<RunResult> {
  const stop = heartbeat(() => what);
  const result = await run(command);
  stop();
  if (result.exitCode === 0) return result;
  logLine(result.text.trimEnd());
  const status = result.exitCode === null ? `signal ${result.signal}` : `code ${result.exitCode}`;
  throw new SetupError(`${what} failed (${status}): ${command.join(" ")}`);
}
