// Starts a node and sends HTTP requests to it. HTTP/2 tests use curl, because Bun's fetch supports
// HTTP/2 only over TLS.

import { needTool } from "../../harness/tools/tools.ts";
import { node } from "../../harness/servers/pyralog.ts";
import { Server, type ServerOptions } from "../../harness/servers/server.ts";

export interface HttpServer {
  readonly server: Server;
  /** The base URL of the current process, such as http://127.0.0.1:PORT. */
  readonly base: () => string;
}

export async function startHttp(options: ServerOptions = {}): Promise<HttpServer> {
  const server = await Server.start(options, node);
  const base = () => /HTTP\s+(https?:\/\/\S+)/.exec(server.log())?.[1] ?? "";
  return { server, base };
}

export const jsonType = { "content-type": "application/json" };
export const linesType = {
  "content-type": "application/x-ndjson",
  accept: "application/x-ndjson",
};

export interface HttpResult {
  readonly status: number;
  readonly headers: Headers;
  /** Parsed JSON, or text for other media types. */
  readonly body: ReturnType<typeof JSON.parse>;
}

async function readResponse(response: Response): Promise<HttpResult> {
  const text = await response.text();
  const isJson = response.headers.get("content-type")?.includes("json") === true;
  const isSingleValue = isJson && !text.includes("}\n{") && text !== "";
  const body = isSingleValue ? JSON.parse(text) : text;
  return { status: response.status, headers: response.headers, body };
}

export async function send(
  url: string,
  method: string,
  body?: unknown,
  headers: Record<string, string> = jsonType,
  tls: Bun.TLSOptions = {},
): Promise<HttpResult> {
  if (body === undefined) return readResponse(await fetch(url, { method, headers, tls }));
  const isText = typeof body === "string" || body instanceof Uint8Array;
  const bytes = Buffer.from(isText ? body : JSON.stringify(body));
  return readResponse(await fetch(url, { method, headers, body: bytes, tls }));
}

export async function get(url: string, headers: Record<string, string> = {}): Promise<HttpResult> {
  return readResponse(await fetch(url, { headers }));
}

/** Runs curl and returns the body, status and HTTP version. */
export async function curl(args: readonly string[], input = ""): Promise<readonly string[]> {
  const command = [needTool("curl", "curl"), "-sS", "-w", "\n%{http_code} %{http_version}"];
  const child = Bun.spawn([...command, ...args], {
    stdin: Buffer.from(input),
    stdout: "pipe",
    stderr: "pipe",
  });
  const [text, stderr, exit] = await Promise.all([
    new Response(child.stdout).text(),
    new Response(child.stderr).text(),
    child.exited,
  ]);
  if (exit !== 0) throw new Error(`curl ${args.join(" ")}: exit code ${exit}\n${stderr}`);
  const at = text.lastIndexOf("\n");
  return [text.slice(0, at), ...text.slice(at + 1).split(" ")];
}

/** Returns a problem's slug, provided that its detail also suggests a next step. */
export function slugOf({ headers, body }: HttpResult): string {
  if (headers.get("content-type") !== "application/problem+json") return "no problem document";
  return typeof body.detail === "string" && /\. [A-Z].*\.?/.test(body.detail)
    ? String(body.type).slice("https://pyralog.dev/problems/".length)
    : `no next step in: ${body.detail}`;
}
