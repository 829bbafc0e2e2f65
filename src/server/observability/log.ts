// The node's log: one line per event on standard error. An event is a fixed name with flat fields,
// never a sentence built from values. Lines are human-readable on a terminal and JSON otherwise.
//
// pino's transports are not used, because they start a Worker from a file that a compiled
// executable lacks.

import { writeSync } from "node:fs";
import pino from "pino";
import { type MemoryPlan, scaleToLimit } from "../../limits/memory_plan.ts";
import { Loggers } from "../../contracts/operations/loggers.ts";
import { atomicWriteBytes, fitLine } from "./log_size.ts";

export type LogLevel = "debug" | "info" | "warn" | "error";
export type Fields = Readonly<Record<string, string | number>>;

export interface Log {
  debug(event: string, fields: Fields): void;
  info(event: string, fields: Fields): void;
  warn(event: string, fields: Fields): void;
  error(event: string, fields: Fields): void;
  /** Absent if lines are written synchronously. */
  readonly progress?: Progress;
}

/** Totals since the start. A line is written once `writtenBytes` reaches its `queuedBytes`. */
interface Progress {
  readonly queuedBytes: number;
  readonly writtenBytes: number;
  /** The last write failed, and will be retried. */
  readonly isFailing?: boolean;
}

export interface NodeLog extends Log {
  /** An event belongs to the logger named by its `logger` field, or to `root`. */
  readonly loggers: Loggers;
  level(minimum: LogLevel): void;
  /** Logs the final event before exit, and waits briefly for it, but until all audit lines are written. */
  last(event: string): Promise<void>;
}

const flushTimeoutMs = 1000;
const flushPollMs = 10;
const writeRetryMs = 1000;
/** While the destination is stalled, lines beyond this are dropped. A small node scales all three. */
const unwrittenBytesMax = 16 * 1024 * 1024;
/** Audit lines may use more, so that other lines cannot crowd them out. */
const unwrittenAuditBytesMax = 3 * unwrittenBytesMax;
/** A committed change is never dropped. `AuditLog.backlogOf` stops new ones before this size. */
export const unwrittenChangeBytesMax = 4 * unwrittenBytesMax;

function isChange(line: string): boolean {
  const isEvent = (event: string): boolean => line.endsWith(`"event":"${event}"}\n`);
  return isEvent("admin-change") || isEvent("offsets-reset");
}

/**
 * One change can exceed the limits of a small node, however fast the log is read. Other lines then
 * still have some room beyond the `changeBytes` that are unwritten.
 */
function unwrittenBytesMaxOf(line: string, changeBytes: number, memory?: MemoryPlan): number {
  const fullSize = line.includes('"logger":"audit"') ? unwrittenAuditBytesMax : unwrittenBytesMax;
  return Math.min(fullSize, Math.max(scaleToLimit(fullSize, memory), changeBytes + fullSize / 16));
}

/** The destination of log lines. */
export interface Sink {
  write(line: string): void;
  /** Present on asynchronous sinks. Calls `drained` when all lines are written. */
  once?(event: "drain", drained: () => void): void;
  readonly progress?: Progress;
}

const colors: Readonly<Record<string, number>> = { debug: 90, info: 32, warn: 33, error: 31 };

/** `10:00:01.204 info  ready address=127.0.0.1:9092 ms=41` */
export function prettyLine(json: string, color: boolean): string {
  const line: unknown = JSON.parse(json);
  if (typeof line !== "object" || line === null) return json;
  const { level, time, event, ...fields } = { level: "", time: "", event: "", ...line };
  const paint = (code: number, text: string): string =>
    color ? `\u001b[${code}m${text}\u001b[0m` : text;
  const clock = time.slice("2026-01-01T".length, -1);
  const rest = Object.entries(fields).map(([name, value]) => {
    const text = String(value);
    return ` ${paint(90, `${name}=`)}${/[\s"\p{Cc}]/u.test(text) || text === "" ? quote(text) : text}`;
  });
  return `${paint(90, clock)} ${paint(colors[level] ?? 0, level.padEnd(5))} ${event}${rest.join("")}\n`;
}

/** JSON leaves DEL and the C1 controls unescaped, and terminals interpret them. */
function quote(text: string): string {
  return JSON.stringify(text).replace(
    /\p{Cc}/gu,
    (each) => `\\u00${each.charCodeAt(0).toString(16)}`,
  );
}

/** Waits for a slow reader, and gives up at any other error. */
function writeAtExit(texts: readonly string[]): void {
  for (const text of texts) {
    for (let rest = Buffer.from(text); rest.length > 0;) {
      try {
        rest = rest.subarray(writeSync(2, rest));
      } catch (error) {
        if (!(error instanceof Error && "code" in error && error.code === "EAGAIN")) return;
        Bun.sleepSync(flushPollMs);
      }
    }
  }
}

export function standardError(isShared: boolean, memory?: MemoryPlan): Sink {
  // The banner and warnings bypass the log. Losing them must not end the node.
  process.stderr.on("error", () => {});
  if (!process.stderr.isTTY) {
    const stream = pino.destination({
      dest: 2,
      sync: false,
      ...(isShared && { maxWrite: atomicWriteBytes }),
    });
    const progress = { queuedBytes: 0, writtenBytes: 0, isFailing: false };
    const events: NodeJS.EventEmitter = stream;
    let retry: Timer | null = null;
    /** An upper bound for the unwritten lines of changes. */
    let changeBytes = 0;
    events.on("write", (bytes: number) => {
      progress.writtenBytes += bytes;
      progress.isFailing = false;
      changeBytes = Math.min(changeBytes, progress.queuedBytes - progress.writtenBytes);
    });
    events.on("drop", (line: string) => (progress.queuedBytes -= Buffer.byteLength(line)));
    events.on("error", ({ code }: NodeJS.ErrnoException) => {
      // pino discards all lines once the reader has closed the pipe, so nothing may wait for them.
      if (code === "EPIPE") return void (progress.writtenBytes = Infinity);
      // A full disk stalls the log like a slow reader.
      progress.isFailing = true;
      retry ??= setTimeout(() => {
        retry = null;
        Object.assign(stream, { maxLength: 0 }).write("");
      }, writeRetryMs).unref();
    });
    // pino calls this at exit. Its own version would retry a failing write forever.
    stream.flushSync = () => {
      const queued: unknown = Reflect.get(stream, "_bufs");
      if (!progress.isFailing && Array.isArray(queued)) writeAtExit(queued.map(String));
    };
    return {
      progress,
      write(line) {
        const bytes = Buffer.byteLength(line);
        progress.queuedBytes += bytes;
        let maxLength = Infinity;
        if (isChange(line)) changeBytes += bytes;
        else maxLength = unwrittenBytesMaxOf(line, changeBytes, memory);
        Object.assign(stream, { maxLength });
        stream.write(line);
      },
      once: (event, drained) => stream.once(event, drained),
    };
  }
  const color = (process.env["NO_COLOR"] ?? "") === "";
  return { write: (line) => void process.stderr.write(prettyLine(line, color)) };
}

/** For one of the nodes that share a machine's standard error. Every line has its `nodeId`. */
export function createSharedLog(level: LogLevel, nodeId: number, sink: Sink): NodeLog {
  return createLog(level, sink, { nodeId }, fitLine);
}

export function createLog(
  level: LogLevel,
  sink: Sink = standardError(false),
  base: Fields | null = null,
  fit = (fields: Fields) => fields,
): NodeLog {
  const logger = pino(
    {
      level: "debug",
      base,
      messageKey: "event",
      timestamp: pino.stdTimeFunctions.isoTime,
      formatters: { level: (label) => ({ level: label }) },
    },
    sink,
  );
  const loggers = new Loggers();
  loggers.setLevel("root", level.toUpperCase());
  /** The `queuedBytes` of the last audit line. */
  let auditEnd = 0;
  const writer = (at: LogLevel) => (event: string, fields: Fields) => {
    const name = String(fields["logger"] ?? "root");
    if (loggers.isEnabled(name, at.toUpperCase())) logger[at](fit(fields), event);
    if (name === "audit") auditEnd = sink.progress?.queuedBytes ?? 0;
  };
  return {
    loggers,
    ...(sink.progress && { progress: sink.progress }),
    level: (minimum) => loggers.setLevel("root", minimum.toUpperCase()),
    last: async (event) => {
      const flushed = new Promise<void>((resolve) => {
        if (sink.once === undefined) resolve();
        else sink.once("drain", resolve);
      });
      writer("info")(event, {});
      await Promise.race([flushed, Bun.sleep(flushTimeoutMs)]);
      // At exit, pino also waits for the reader without a timeout, but drops the write in progress.
      const { progress } = sink;
      while (progress !== undefined && progress.writtenBytes < auditEnd && !progress.isFailing)
        await Bun.sleep(flushPollMs);
    },
    debug: writer("debug"),
    info: writer("info"),
    warn: writer("warn"),
    error: writer("error"),
  };
}
