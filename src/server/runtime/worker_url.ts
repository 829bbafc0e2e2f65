// In an executable, Bun resolves a Worker's URL from the code chunk that contains this file. The build
// keeps its chunks in server/workers (release/build/executable.ts), so the same relative URL works there
// and from source.

export type WorkerName = "batch" | "chunk" | "control" | "monitor" | "record" | "remote" | "schema";

export function workerUrl(name: WorkerName): string {
  const folder = name === "record" || name === "schema" ? "api" : "server";
  return new URL(`../../${folder}/workers/${name}.ts`, import.meta.url).href;
}
