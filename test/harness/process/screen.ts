// Runs a program in a real terminal (a private tmux server), sends keys and captures the screen.

import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { needTool, run } from "../tools/tools.ts";
import { cleanEnvironment } from "./cli.ts";
import { until } from "../until.ts";

export interface ScreenOptions {
  /** A folder that only this screen uses. */
  readonly folder: string;
  readonly command: readonly string[];
  readonly env?: Readonly<Record<string, string>>;
  readonly columns?: number;
  readonly rows?: number;
}

export class Screen {
  readonly #tmux: readonly string[];
  #isClosed = false;

  private constructor(tmux: readonly string[]) {
    this.#tmux = tmux;
  }

  static open(options: ScreenOptions): Screen {
    const { folder, command, env = {}, columns = 100, rows = 30 } = options;
    mkdirSync(folder, { recursive: true });
    const tmux = [needTool("tmux", "tmux"), "-f", "/dev/null", "-S", join(folder, "tmux.sock")];
    const size = ["-x", String(columns), "-y", String(rows)];
    const environment = cleanEnvironment({ TERM: "screen-256color", LANG: "C.UTF-8", ...env });
    const child = Bun.spawnSync([...tmux, "-u", "new-session", "-d", ...size, ...command], {
      env: environment,
      stdout: "pipe",
      stderr: "pipe",
    });
    if (child.exitCode !== 0) throw new Error(`tmux: ${child.stderr.toString()}`);
    return new Screen(tmux);
  }

  /** Types literal text. Use `key` for Tab, Enter or C-c. */
  type(text: string): void {
    run([...this.#tmux, "send-keys", "-l", text], "/");
  }

  key(name: string): void {
    run([...this.#tmux, "send-keys", name], "/");
  }

  text(): string {
    const child = Bun.spawnSync([...this.#tmux, "capture-pane", "-p"]);
    return child.stdout
      .toString()
      .split("\n")
      .map((line) => line.trimEnd())
      .join("\n")
      .trimEnd();
  }

  async waitFor(expected: string | RegExp): Promise<string> {
    let text = "";
    try {
      await until(`the screen shows ${String(expected)}`, () => {
        text = this.text();
        return typeof expected === "string" ? text.includes(expected) : expected.test(text);
      });
    } catch (error) {
      const message = error instanceof Error ? error.message : String(error);
      throw new Error(`${message}; it shows:\n${text}`);
    }
    return text;
  }

  close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    Bun.spawnSync([...this.#tmux, "kill-server"]);
  }
}
