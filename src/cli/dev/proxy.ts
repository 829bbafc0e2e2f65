// The console port of `pyralog dev`. It forwards requests to a running node, so the console outlives
// any node that the user kills. It also serves the fault controls at /dev, which nodes never do.

import { devHeader, type NodeView } from "../../contracts/operations/dev_cluster.ts";
import { handleControl } from "./control.ts";
import type { DevNodes } from "./nodes.ts";
import { isFree } from "./ports.ts";

const preferredPort = 8090;
const controlPath = /^\/dev\/(status|heal|(kill|start|pause|resume)\/\d|partition\/\d\/\d(,\d)*)$/;

/** The node that responded last. It is preferred over one that has just returned and may be stale. */
interface Upstream {
  node: number;
}

/** Listens on loopback, on any free port if the preferred one is in use. */
export async function serveProxy(nodes: DevNodes): Promise<Bun.Server<undefined>> {
  const upstream: Upstream = { node: 1 };
  const listen = (port: number) =>
    Bun.serve({
      hostname: "127.0.0.1",
      port,
      idleTimeout: 0,
      async fetch(request) {
        const response = await route(nodes, upstream, request);
        response.headers.set(devHeader, "1");
        return response;
      },
    });
  try {
    return listen((await isFree(preferredPort)) ? preferredPort : 0);
  } catch (error) {
    if (error instanceof Error && "code" in error && error.code === "EADDRINUSE") return listen(0);
    throw error;
  }
}

function problem(status: number, title: string, detail: string): Response {
  return Response.json({ status, title, detail }, { status });
}

async function route(nodes: DevNodes, upstream: Upstream, request: Request): Promise<Response> {
  const url = URL.parse(request.url);
  // Any web page can send requests to loopback, directly or through DNS rebinding.
  const isLocal = url?.hostname === "127.0.0.1" || url?.hostname === "localhost";
  if (!isLocal || (request.headers.get("origin") ?? url.origin) !== url.origin)
    return problem(403, "Cross-origin request rejected", "Open the console at 127.0.0.1.");
  if (request.method === "POST" && controlPath.test(url.pathname))
    return handleControl(nodes, url.pathname.slice("/dev".length));
  return forward(nodes.view(), upstream, request, url.pathname + url.search);
}

async function forward(
  nodes: readonly NodeView[],
  upstream: Upstream,
  request: Request,
  path: string,
): Promise<Response> {
  const { method, headers, signal } = request;
  const body = request.body && (await request.bytes());
  // The majority side of a network partition has the current metadata.
  const candidates = nodes
    .filter(({ state }) => state === "running")
    .sort(
      (a, b) =>
        a.isolatedFrom.length - b.isolatedFrom.length ||
        Number(b.node === upstream.node) - Number(a.node === upstream.node),
    );
  // The nodes are this process's children on loopback, and a setting may give them any certificate.
  const tls = { rejectUnauthorized: false };
  for (const { node, http } of candidates) {
    try {
      const options = { method, headers, body, signal, decompress: false, keepalive: false };
      const response = await fetch(http + path, { ...options, tls, redirect: "manual" });
      upstream.node = node;
      return new Response(await response.bytes(), response);
    } catch (error) {
      const code = error instanceof Error && "code" in error ? error.code : null;
      if (method === "GET" || code === "ECONNREFUSED" || code === "ConnectionRefused") continue;
      return problem(504, `Node ${node} did not respond`, "Check the outcome before you retry.");
    }
  }
  return problem(503, "No node is running", 'Start one, for example with "pyralog dev start 1".');
}
