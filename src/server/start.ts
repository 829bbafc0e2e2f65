// The server's entry point. Startup overlaps both threads: the control thread loads while this one
// opens the data directory, and replays the metadata while this one imports the rest of the server.
// That is why this file has almost no static imports.

import { ControlThread } from "./host/control/control_thread.ts";
import { exitOnBug, FatalError } from "./process/exit.ts";
import { Signals } from "./process/signals.ts";
import { deferJit } from "./runtime/jit.ts";
import type { StartOptions } from "./startup.ts";

/** Runs a node, or the nodes of a machine, until it is stopped and returns the exit code. */
export async function start(options: StartOptions): Promise<number> {
  const started = Bun.nanoseconds();
  deferJit();
  // While the entry point awaits the node, Bun would print these and keep running.
  process.on("uncaughtException", exitOnBug);
  process.on("unhandledRejection", exitOnBug);
  const control = new ControlThread();
  // Install the handlers before the data directory is opened, so that it is closed cleanly.
  const signals = new Signals();
  try {
    const { open, readConfig } = await import("./startup.ts");
    const { config, isSupervised } = readConfig(options);
    if (config.machineNodes.length > 1 && !isSupervised) {
      control.discard();
      const { supervise } = await import("./machine/supervisor.ts");
      return await supervise(config, options.commandLine, signals);
    }
    const startup = await open(options, config, control);
    const { serve } = await import("./server.ts");
    return await serve(startup, started, signals);
  } catch (error) {
    if (!(error instanceof FatalError)) exitOnBug(error);
    process.stderr.write(`pyralog: ${error.message}\n`);
    return error.code;
  }
}
