// The error for an invalid configuration, with its place in the file.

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

export interface Location {
  readonly file: string | null;
  readonly line: number | null;
  readonly column: number | null;
}

export const noLocation: Location = { file: null, line: null, column: null };

export function readProblem(error: unknown): string {
  const code = error instanceof Error && "code" in error ? error.code : null;
  return code === "ENOENT" ? "there is no such file" : String(error);
}
