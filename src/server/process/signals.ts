// The server's signals. Their handlers exist from the start, because the default action of each ends
// the process, and startup can wait a long time for other nodes.

import { closeSync, openSync } from "node:fs";

export class Signals {
  readonly stopRequested: Promise<void>;
  #isReloadDue = false;
  #reload = (): void => void (this.#isReloadDue = true);

  constructor() {
    const { promise, resolve } = Promise.withResolvers<void>();
    this.stopRequested = promise;
    for (const signal of ["SIGTERM", "SIGINT"]) process.once(signal, () => resolve());
    // Closing the terminal also sends SIGHUP, and would leave the node running unattended.
    process.on("SIGHUP", () => (wasOnTerminal && !hasTerminal() ? resolve() : this.#reload()));
    const wasOnTerminal = process.stderr.isTTY;
  }

  /** Calls `reload` for each SIGHUP, and at once if one has already arrived. */
  onReload(reload: () => void): void {
    this.#reload = reload;
    if (this.#isReloadDue) reload();
  }
}

function hasTerminal(): boolean {
  try {
    closeSync(openSync("/dev/tty", "r"));
    return true;
  } catch {
    return false;
  }
}
