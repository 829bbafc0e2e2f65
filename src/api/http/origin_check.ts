// Rejects cross-site requests from browsers, except those from the origins in server.cors_origins. Any
// web page can send requests to this machine, and the browser names that page's site in `Origin`. A site
// that points its own DNS name at this machine (DNS rebinding) looks same-origin, but gives itself away
// in `Host`. Source: WHATWG Fetch, 3.3 (CORS protocol).

import type { HostRule } from "../../server/config/host_names.ts";
import { Problem } from "../gateway/problems.ts";
import { placeholderOrigin } from "./request_url.ts";

/** Matches no URL and no origin. */
const unset = " ";
/** How long a browser may reuse the result of a preflight. Each request is still checked. */
const preflightSeconds = 7200;
/** A preflight needs no login, and its response is not charged. */
const headerNamesCharsMax = 2048;
/** Load balancers and kubelets send these under names that the operator does not choose. */
const probeUrl = /^(https?:\/\/[^/?]+)?\/(healthz|readyz|restartz)(\?|$)/;

export class OriginCheck {
  readonly #hostRule: HostRule | null;
  readonly #corsOrigins: readonly string[];
  /** `http://HOST/` of the last accepted request, so that the same host is not parsed again. */
  #urlPrefix = unset;
  /** `://HOST` of the same request. */
  #originSuffix = unset;

  /** Without `hostRule`, any host name is accepted. */
  constructor(hostRule: HostRule | null, corsOrigins: readonly string[] = []) {
    this.#corsOrigins = corsOrigins;
    this.#hostRule = hostRule;
  }

  /**
   * Throws a 403 problem for an origin or a host name that is not allowed. Returns the response to a
   * preflight request, which has no credentials and so must not reach authentication.
   */
  check(request: Request): Response | undefined {
    if (!request.url.startsWith(this.#urlPrefix)) this.#checkHost(request);
    const origin = request.headers.get("origin");
    if (origin === null) return undefined;
    if (this.#corsOrigins.includes(origin)) return preflightResponse(request);
    if (origin.endsWith(this.#originSuffix)) return undefined;
    throw new Problem(
      "cross-origin",
      `cross-origin requests are not allowed (Origin: ${origin}). To allow this site, add it to server.cors_origins.`,
    );
  }

  /**
   * Lets a page from a listed origin read the response, even an error. Credentials that the browser
   * has stored are not allowed, so the page must send its own `Authorization` header.
   */
  addCorsHeaders(request: Request, { headers }: Response): void {
    const origin = request.headers.get("origin");
    if (origin !== null && this.#corsOrigins.includes(origin)) {
      headers.set("access-control-expose-headers", [...headers.keys()].join(", "));
      headers.set("access-control-allow-origin", origin);
    }
    headers.append("vary", "origin");
  }

  #checkHost({ url, headers }: Request): void {
    const match = url.startsWith(placeholderOrigin) ? null : /^https?:\/\/([^/]+)\//.exec(url);
    // A request without any Host is not from a browser.
    const host = match?.[1] ?? headers.get("host") ?? "";
    const name = host.replace(/:\d+$/, "").toLowerCase();
    if (host !== "" && !this.#isAllowed(name)) {
      if (this.#hostRule?.isLoopback === false && probeUrl.test(url)) return;
      throw new Problem(
        "cross-origin",
        `host ${name} is not allowed, because a web page could use that name to reach this node. Use localhost or an IP address, or add the name to server.allowed_hosts.`,
      );
    }
    this.#urlPrefix = match?.[0] ?? unset;
    this.#originSuffix = `://${host}`;
  }

  #isAllowed(name: string): boolean {
    if (this.#hostRule === null) return true;
    const { names, isLoopback } = this.#hostRule;
    // An IP address involves no DNS lookup, so it cannot be rebound.
    if (/^(\[[0-9a-f:.]+\]|\d+\.\d+\.\d+\.\d+)$/.test(name)) return true;
    // Nor can a site register a name without a dot, such as that of a container.
    if (!isLoopback && !name.includes(".")) return true;
    return ["localhost", "*.localhost", ...names].some((each) =>
      each.startsWith("*") ? name.endsWith(each.slice(1)) : name === each,
    );
  }
}

/** Adds the CORS headers to every response of `app`. */
export function addCors(app: { wrap(wrapper: never): unknown }, origins: OriginCheck): void {
  const wrapper = (handle: (request: Request) => Promise<Response>) => async (request: Request) => {
    const response = await handle(request);
    origins.addCorsHeaders(request, response);
    return response;
  };
  app.wrap(wrapper as never); // proof: Elysia passes its handler, and returns what this one returns
}

function preflightResponse({ method, headers }: Request): Response | undefined {
  if (method !== "OPTIONS" || !headers.has("access-control-request-method")) return undefined;
  return new Response(null, {
    status: 204,
    headers: {
      "access-control-allow-methods": "GET, HEAD, POST, PUT, PATCH, DELETE",
      // No list could have the names of the X-Record-Header-NAME headers.
      "access-control-allow-headers": (headers.get("access-control-request-headers") ?? "").slice(
        0,
        headerNamesCharsMax,
      ),
      "access-control-max-age": String(preflightSeconds),
    },
  });
}
