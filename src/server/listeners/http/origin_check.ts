// Rejects cross-site requests from browsers. Any web page can send requests to this machine, and the
// browser names that page's site in `Origin`. A site that points its own DNS name at this machine (DNS
// rebinding) looks same-origin, but gives itself away in `Host`.

import { Problem } from "../../gateway/problems.ts";
import { placeholderOrigin } from "./request_url.ts";

/** Matches no URL and no origin. */
const unset = " ";

export class OriginCheck {
  readonly #allowedHosts: readonly string[] | null;
  /** `http://HOST/` of the last accepted request, so that the same host is not parsed again. */
  #urlPrefix = unset;
  /** `://HOST` of the same request. */
  #originSuffix = unset;

  /** `allowedHosts`: names accepted besides `localhost` and IP addresses. Null accepts any name. */
  constructor(allowedHosts: readonly string[] | null) {
    this.#allowedHosts = allowedHosts;
  }

  /** Throws a 403 problem for a cross-origin request or an unknown host name. */
  check(request: Request): void {
    if (!request.url.startsWith(this.#urlPrefix)) this.#checkHost(request);
    const origin = request.headers.get("origin");
    if (origin === null || origin.endsWith(this.#originSuffix)) return;
    throw new Problem(
      "cross-origin",
      `cross-origin requests are not allowed (Origin: ${origin}). Use a non-browser client, or a proxy that allows your site and removes the Origin header.`,
    );
  }

  #checkHost({ url, headers }: Request): void {
    const match = url.startsWith(placeholderOrigin) ? null : /^https?:\/\/([^/]+)\//.exec(url);
    // A request without any Host is not from a browser.
    const host = match?.[1] ?? headers.get("host") ?? "";
    if (host !== "" && !this.#isAllowed(host)) {
      throw new Problem(
        "cross-origin",
        `host ${host} is not allowed on a loopback listener. Use localhost or an IP address, or set this name in server.advertised_addr.`,
      );
    }
    this.#urlPrefix = match?.[0] ?? unset;
    this.#originSuffix = `://${host}`;
  }

  #isAllowed(host: string): boolean {
    if (this.#allowedHosts === null) return true;
    const name = host.replace(/:\d+$/, "");
    // An IP address involves no DNS lookup, so it cannot be rebound.
    if (/^(\[[0-9a-f:.]+\]|\d+\.\d+\.\d+\.\d+)$/.test(name)) return true;
    return name === "localhost" || name.endsWith(".localhost") || this.#allowedHosts.includes(name);
  }
}
