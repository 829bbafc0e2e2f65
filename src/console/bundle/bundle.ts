// Bundles src/console for the browser. Run as a script, it prints the bundle as JSON.

import { basename, join } from "node:path";

export interface Bundle {
  /** By file name. The body is compressed with gzip and encoded in base64. */
  readonly files: Readonly<Record<string, { readonly type: string; readonly body: string }>>;
  /** The source files, relative to the working directory. */
  readonly inputs: readonly string[];
}

const entries = ["console.tsx", "styles/console.css"];

export async function bundle(): Promise<Bundle> {
  const { outputs, metafile } = await Bun.build({
    entrypoints: entries.map((entry) => join(import.meta.dir, "..", entry)),
    target: "browser",
    minify: true,
    metafile: true,
    jsx: { runtime: "automatic", importSource: "preact", development: false },
    define: { "process.env.NODE_ENV": '"production"' },
  });
  const files = outputs.map(async (output) => {
    const body = Bun.gzipSync(await output.arrayBuffer()).toBase64();
    return [basename(output.path), { type: output.type, body }] as const;
  });
  return {
    files: Object.fromEntries(await Promise.all(files)),
    inputs: Object.keys(metafile?.inputs ?? {}),
  };
}

if (import.meta.main) await Bun.write(Bun.stdout, JSON.stringify(await bundle()));
