// The error for an invalid configuration, with its place in the file, and the collection of several.

import { EncodingError } from "../../text/decode.ts";

/** The configuration cannot be used. The process exits with 2. */
export class ConfigError extends Error {
  override readonly name = "ConfigError";
  readonly file: string | null;
  readonly line: number | null;
  readonly column: number | null;

  constructor(message: string, location: Location = noLocation) {
    super(
      location.file === null
        ? message
        : `${location.file}:${location.line}:${location.column}: ${message}`,
    );
    this.file = location.file;
    this.line = location.line;
    this.column = location.column;
  }
}

/** Collects a configuration's problems, so that one start reports all of them. */
export class Problems {
  /** By message, because each node of a machine repeats the machine's problems. */
  readonly #errors = new Map<string, ConfigError>();

  readonly add = (message: string, location?: Location): void => {
    this.#record(new ConfigError(message, location));
  };

  #record(error: ConfigError): void {
    this.#errors.set(error.message, error);
  }

  /** Returns null if `step` throws a ConfigError, which is recorded. */
  attempt<T>(step: () => T): T | null {
    try {
      return step();
    } catch (error) {
      if (!(error instanceof ConfigError)) throw error;
      this.#record(error);
      return null;
    }
  }

  /** @throws ConfigError with all the problems, if there are any. */
  throwIfAny(): void {
    const [first, ...rest] = this.#errors.values();
    if (first === undefined) return;
    if (rest.length === 0) throw first;
    const items = [first, ...rest].map(
      ({ message }, i) => `${i + 1}. ${message.replaceAll("\n", "\n   ")}`,
    );
    throw new ConfigError(`the configuration has ${items.length} problems:\n${items.join("\n")}`);
  }
}

export interface Location {
  readonly file: string | null;
  readonly line: number | null;
  readonly column: number | null;
}

const noLocation: Location = { file: null, line: null, column: null };

export function readProblem(error: unknown): string {
  if (error instanceof EncodingError) return error.message;
  const code = error instanceof Error && "code" in error ? error.code : null;
  return code === "ENOENT" ? "there is no such file" : String(error);
}
