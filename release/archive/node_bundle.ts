// Bundles a program that uses the client into one module for Node 20 or newer, and Bun (ADR 160).

import { SetupError } from "../build/progress.ts";

/** The standard library that the bundled code may use: Node 20's, and the two functions below. */
export const nodeLibs = [
  ...["ES2023", "ES2024.String", "ES2024.Collection", "ES2024.Promise"],
  // For the types of WebAssembly.
  "DOM",
  // For `freeBuffer` in base/arrays.ts, which the client does not call.
  "ES2024.ArrayBuffer",
];

/** These stay inside the bundle, because a library must not change its application's globals. */
const define = { "Map.groupBy": "__groupBy", "Promise.withResolvers": "__withResolvers" };
const banner = `function __groupBy(values, keyOf) {
  const groups = new Map();
  let index = 0;
  for (const value of values) {
    const key = keyOf(value, index++);
    if (groups.has(key)) groups.get(key).push(value);
    else groups.set(key, [value]);
  }
  return groups;
}
function __withResolvers() {
  let resolve, reject;
  const promise = new Promise((...both) => ([resolve, reject] = both));
  return { promise, resolve, reject };
}`;

export async function bundleForNode(
  entry: string,
  destination: string,
  format: "esm" | "cjs" = "esm",
): Promise<void> {
  const options = { target: "node", format, define, banner, throw: false } as const;
  const { outputs, logs } = await Bun.build({ entrypoints: [entry], ...options });
  if (outputs[0] === undefined)
    throw new SetupError(
      `bundling ${entry} failed: ${logs.map(({ message }) => message).join("; ")}`,
    );
  const text = await outputs[0].text();
  // Jest rejects a dynamic import in a CommonJS module.
  const required = text.replace(/\bawait import\(("node:\w+")\)/g, "require($1)");
  await Bun.write(destination, format === "cjs" ? required : text);
}
