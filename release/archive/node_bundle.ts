// Bundles a program that uses the client into one module for Node and Bun (ADR 160).

import { SetupError } from "../build/progress.ts";

export async function bundleForNode(
  entry: string,
  destination: string,
  format: "esm" | "cjs" = "esm",
): Promise<void> {
  const options = { target: "node", format, throw: false } as const;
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
