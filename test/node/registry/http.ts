// Requests to the registry of a running node.

import type { Source } from "../../../src/registry/contract.ts";
import type { Server } from "../../harness/servers/server.ts";

export function baseOf(server: Server): string {
  return /HTTP\s+(https?:\S+)/.exec(server.log())?.[1] ?? "";
}

export function bodyOf({ schemaType, text }: Source, fields: object = {}) {
  return { schemaType, schema: text, ...fields };
}

/** `route` is "METHOD /path". Returns the response's JSON, which has an `error_code` on failure. */
export async function call(
  server: Server,
  route: string,
  body?: object,
  headers: Record<string, string> = {},
) {
  const [method = "", path] = route.split(" ");
  const response = await fetch(`${baseOf(server)}/registry${path}`, {
    method,
    headers: { "content-type": "application/vnd.schemaregistry.v1+json", ...headers },
    body: body === undefined ? null : JSON.stringify(body),
  });
  const json = await response.json();
  if (!`${json.error_code ?? 200}`.startsWith(`${response.status}`))
    throw new RangeError(`${route}: status ${response.status} with ${JSON.stringify(json)}`);
  return json;
}

export function register(server: Server, subject: string, schema: Source, fields: object = {}) {
  return call(
    server,
    `POST /subjects/${encodeURIComponent(subject)}/versions`,
    bodyOf(schema, fields),
  );
}
