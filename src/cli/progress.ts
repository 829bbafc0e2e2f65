// A progress bar on standard error, using cli-progress. It is shown only on a terminal.

import { Presets, SingleBar } from "cli-progress";
import { printMessage } from "./terminal.ts";

export interface Progress {
  /** `message` is shown after the bar. */
  update(done: number, message: string): void;
  stop(): void;
}

const silent: Progress = { update: () => {}, stop: () => {} };

export function progress(total: number): Progress {
  if (!process.stderr.isTTY || total <= 0) return silent;
  const bar = new SingleBar(
    {
      format: "  [{bar}] {message}",
      barsize: 28,
      hideCursor: true,
      clearOnComplete: true,
      stream: process.stderr,
      fps: 10,
    },
    Presets.shades_classic,
  );
  bar.start(total, 0, { message: "" });
  return {
    update: (done, message) => bar.update(Math.min(done, total), { message }),
    stop: () => bar.stop(),
  };
}

/** Returns a function that prints a status line when it changes, and repeats it every ten seconds. */
export function statusPrinter(): (line: string) => void {
  let last = { line: "", at: -Infinity };
  return (line) => {
    const at = performance.now();
    if (at - last.at < (line === last.line ? 10_000 : 1000)) return;
    last = { line, at };
    printMessage(line);
  };
}
