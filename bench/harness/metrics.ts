// Reads counters from a running node's /metrics endpoint.

import { freePort } from "../../test/harness/process/child.ts";

/** A free port, and the setting that makes the node serve its counters there. */
export function metricsPort(): { readonly port: number; readonly setting: string } {
  const port = freePort();
  return { port, setting: `observability.metrics_port=${port}` };
}

/** Parses the unlabeled samples of the Prometheus text format. */
export function parseMetrics(text: string): ReadonlyMap<string, number> {
  const lines = [...text.matchAll(/^([a-zA-Z_:][\w:]*) (\S+)$/gm)];
  return new Map(lines.map(([, name = "", value]) => [name, Number(value)]));
}

/** Returns a lookup for the named counters. Throws if the node lacks one of them. */
export async function readMetrics<Name extends string>(
  port: number,
  names: readonly Name[],
): Promise<(name: Name) => number> {
  const response = await fetch(`http://127.0.0.1:${port}/metrics`);
  if (!response.ok) throw new Error(`/metrics returned ${response.status}`);
  const found = parseMetrics(await response.text());
  const missing = names.find((name) => !found.has(name));
  if (missing !== undefined) throw new Error(`/metrics has no ${missing}`);
  return (name) => found.get(name) ?? Number.NaN;
}
