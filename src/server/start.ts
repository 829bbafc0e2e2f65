// Starts a node, in an order in which neither thread waits for what the other could do meanwhile: the
// control thread loads while this one opens the data directory, and reads the metadata while this one
// loads all that answers requests. So this file is a door of its own, and imports next to nothing.

import { ControlThread } from "./control/control_thread.ts";
import { FatalError } from "./lifecycle/exit.ts";
import type { StartOptions } from "./startup.ts";

/** Runs a node until it is told to stop; returns the exit code. */
export async function start(options: StartOptions): Promise<number> {
  const started = Bun.nanoseconds();
  const control = new ControlThread();
  // From now on: a data directory that is open wants to be closed.
  const told = new Promise<void>((resolve) => {
    for (const signal of ["SIGTERM", "SIGINT"]) process.once(signal, () => resolve());
  });
  try {
    const { open } = await import("./startup.ts");
    const opening = open(options, control);
    const { serve } = await import("./server.ts");
    return await serve(opening, started, told);
  } catch (error) {
    if (!(error instanceof FatalError)) throw error;
    process.stderr.write(`pyralog: ${error.message}\n`);
    return error.code;
  }
}
