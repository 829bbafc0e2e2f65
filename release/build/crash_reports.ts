// On macOS and Windows, Bun uploads a report when it crashes, and on Linux only if the environment asks for
// that. An executable cannot turn the upload off for itself: Bun's switches are a bunfig.toml, which we do
// not load, and environment variables, which it copies on Windows before our code runs. So the runtime for
// those systems gets an address that is not on a network. The report is still printed.

import { readFileSync, writeFileSync } from "node:fs";

const uploadUrl = "https://bun.report";
/** It has the same length. */
const localUrl = "file:///bun.report";

/** Writes a copy of the Bun executable `runtime` that uploads no crash report. */
export function copyWithoutUploads(runtime: string, copy: string): void {
  const bytes = readFileSync(runtime);
  let at = bytes.indexOf(uploadUrl);
  if (at < 0) throw new Error(`${runtime} lacks ${uploadUrl}; find where it sends crash reports`);
  for (; at >= 0; at = bytes.indexOf(uploadUrl, at)) bytes.write(localUrl, at);
  writeFileSync(copy, bytes, { mode: 0o755 });
}
