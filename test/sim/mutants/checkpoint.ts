// The progress of a long command, which is valid until its source changes.

import { existsSync, mkdirSync, readFileSync, renameSync, statSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { root, SetupError } from "../../../release/build/progress.ts";

export class Checkpoint {
  readonly #folder: string;
  readonly #pathspecs: readonly string[];
  readonly #hash: string;
  readonly #path: string;

  /** `pathspecs` select the source within the Git checkout `folder`. Uncommitted changes count. */
  constructor(name: string, pathspecs: readonly string[], folder = root) {
    this.#folder = folder;
    this.#pathspecs = pathspecs;
    this.#hash = this.#hashSource();
    this.#path = join(folder, `.cache/checkpoints/${name}-${this.#hash}.json`);
  }

  read(): Readonly<Record<string, number>> {
    return existsSync(this.#path) ? JSON.parse(readFileSync(this.#path, "utf8")) : {};
  }

  /** Saves nothing if the source has changed meanwhile, because the result may be that of either. */
  save(key: string, value: number): void {
    if (this.#hashSource() !== this.#hash) return;
    mkdirSync(dirname(this.#path), { recursive: true });
    const temporary = `${this.#path}.${process.pid}`;
    writeFileSync(temporary, JSON.stringify({ ...this.read(), [key]: value }));
    renameSync(temporary, this.#path);
  }

  #hashSource(): string {
    const command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", "--"];
    const listed = Bun.spawnSync([...command, ...this.#pathspecs], { cwd: this.#folder });
    if (!listed.success)
      throw new SetupError(`this command needs a Git checkout: ${listed.stderr.toString()}`);
    const hasher = new Bun.CryptoHasher("sha256");
    for (const file of listed.stdout.toString().split("\0").sort()) {
      const path = join(this.#folder, file);
      if (statSync(path, { throwIfNoEntry: false })?.isFile())
        hasher.update(`${file}\0${Bun.hash(readFileSync(path))}\0`);
    }
    return hasher.digest("hex").slice(0, 16);
  }
}
