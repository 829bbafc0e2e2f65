// The log: one line per event on standard error. An event is a literal name with flat fields, never
// a sentence built from values. On a terminal the line is for eyes, elsewhere it is JSON.
//
// pino without transports: those start a Worker from a file, which a compiled executable has not.

import pino from "pino";
import { Loggers } from "../../base/loggers.ts";

export type LogLevel = "debug" | "info" | "warn" | "error";
export type Fields = Readonly<Record<string, string | number>>;

export interface Log {
  debug(event: string, fields: Fields): void;
  info(event: string, fields: Fields): void;
  warn(event: string, fields: Fields): void;
  error(event: string, fields: Fields): void;
}

export interface LevelledLog extends Log {
  /** An event belongs to the logger named by its `logger` field, or to `root`. */
  readonly loggers: Loggers;
  level(least: LogLevel): void;
  /** The last line, which must be out before the process ends, unless nobody takes it. */
  last(event: string): Promise<void>;
}

const lastLineMsMax = 100;

/** Where lines go; a test takes them from here. */
export interface Sink {
  write(line: string): void;
  /** Where lines leave later: `drained` is called when all have. */
  once?(event: "drain", drained: () => void): void;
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
    return ` ${paint(90, `${name}=`)}${/[\s"]/.test(text) || text === "" ? JSON.stringify(text) : text}`;
  });
  return `${paint(90, clock)} ${paint(colors[level] ?? 0, level.padEnd(5))} ${event}${rest.join("")}\n`;
}

function standardError(): Sink {
  if (!process.stderr.isTTY) return pino.destination({ dest: 2, sync: false });
  const color = (process.env["NO_COLOR"] ?? "") === "";
  return { write: (line) => void process.stderr.write(prettyLine(line, color)) };
}

export function createLog(level: LogLevel, sink: Sink = standardError()): LevelledLog {
  const logger = pino(
    {
      level: "debug",
      base: null,
      messageKey: "event",
      timestamp: pino.stdTimeFunctions.isoTime,
      formatters: { level: (label) => ({ level: label }) },
    },
    sink,
  );
  const loggers = new Loggers();
  loggers.setLevel("root", level.toUpperCase());
  const writer = (at: LogLevel) => (event: string, fields: Fields) => {
    if (loggers.isEnabled(String(fields["logger"] ?? "root"), at.toUpperCase()))
      logger[at](fields, event);
  };
  return {
    loggers,
    level: (least) => loggers.setLevel("root", least.toUpperCase()),
    last: (event) => {
      const isOut = new Promise<void>((resolve) => {
        if (sink.once === undefined) resolve();
        else sink.once("drain", resolve);
      });
      writer("info")(event, {});
      return Promise.race([isOut, Bun.sleep(lastLineMsMax)]);
    },
    debug: writer("debug"),
    info: writer("info"),
    warn: writer("warn"),
    error: writer("error"),
  };
}
