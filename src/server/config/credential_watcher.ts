// Notices renewed certificates, keys, CAs and cluster secrets, because the tools that renew them
// send no signal. It compares contents, because Kubernetes renews a Secret by swapping a link, and
// network file systems send no events. The configuration file still needs SIGHUP, because an edit
// may be unfinished.

import { readFile, stat } from "node:fs/promises";
import type { Log } from "../observability/log.ts";
import type { Sections } from "./config_keys.ts";
import { type Credentials, credentialFilesOf, readCredentials } from "./security.ts";
import { decodeText } from "../../text/decode.ts";

const pollIntervalMs = 2000;

/** By path: the text of the file, or why it cannot be read. */
type Contents = ReadonlyMap<string, string | Error>;

export class CredentialWatcher {
  /** Names the files. SIGHUP replaces it. */
  settings: Sections;
  readonly #apply: (credentials: Credentials) => void;
  readonly #log: Pick<Log, "warn">;
  #previous: Contents | null = null;
  #isApplied = false;
  #loggedProblem: string | null = null;
  #pollAt = 0;

  /** `apply` may get the credentials that are in effect. It throws to reject them. */
  constructor(settings: Sections, apply: (next: Credentials) => void, log: Pick<Log, "warn">) {
    this.settings = settings;
    this.#apply = apply;
    this.#log = log;
  }

  /** Reads the files if that is due, and no earlier read is pending. `now` is monotonic ms. */
  async poll(now: number): Promise<void> {
    const { settings } = this;
    const paths = credentialFilesOf(settings);
    if (now < this.#pollAt || paths.length === 0) return;
    this.#pollAt = Infinity;
    const contents = new Map<string, string | Error>();
    for (const path of paths) contents.set(path, await contentOf(path));
    this.#pollAt = now + pollIntervalMs;
    if (settings !== this.settings) return;
    // Half of a CA file or of a secret can be valid, so the files must have stopped changing.
    if (!Bun.deepEquals(contents, this.#previous)) {
      this.#previous = contents;
      this.#isApplied = false;
      this.#loggedProblem = null;
    } else if (!this.#isApplied) this.#load(contents);
  }

  /** The next poll tries again after a failure, because a certificate may not be valid yet. */
  #load(contents: Contents): void {
    try {
      const read = (path: string): string => {
        const content = contents.get(path) ?? new Error("it is not watched");
        if (content instanceof Error) throw content;
        return content;
      };
      this.#apply(readCredentials(this.settings, read));
      this.#isApplied = true;
    } catch (error) {
      const problem = error instanceof Error ? error.message : String(error);
      const remedy = "the previous certificates and secrets stay in effect; correct the files";
      if (problem !== this.#loggedProblem) this.#log.warn("reload-failed", { problem, remedy });
      this.#loggedProblem = problem;
    }
  }
}

async function contentOf(path: string): Promise<string | Error> {
  try {
    // Reading a pipe again would block a thread forever.
    if (!(await stat(path)).isFile()) return new Error("it is not a regular file");
    return decodeText(await readFile(path), "the file");
  } catch (error) {
    return error instanceof Error ? error : new Error(String(error));
  }
}
