// Keeps the pages of other web sites out: a browser lets any page send requests to this machine. It
// names the page's site in `Origin`. A site that had its own name lead here (DNS rebinding) passes for
// the same site, and is told by that name in `Host`.

import { Problem } from "../gateway/problems.ts";

/** No URL begins so. */
const none = " ";

export class Gate {
  readonly #names: readonly string[] | null;
  /** How the URL of the last request that was let in begins: `http://HOST/`. */
  #known = none;
  /** How an `Origin` of the same host ends. */
  #sameSite = none;

  /** `names`: what the node is called beside `localhost`; null: anything. */
  constructor(names: readonly string[] | null) {
    this.#names = names;
  }

  /** For every request: of the usual one a comparison, and a look for a header that it has not. */
  check(request: Request): void {
    if (!request.url.startsWith(this.#known)) this.#meet(request);
    const origin = request.headers.get("origin");
    if (origin === null || origin.endsWith(this.#sameSite)) return;
    throw new Problem(
      "foreign-site",
      `a page of ${origin} sent this, and only pages of the node itself may. Use a client that is no web page, or a proxy in front of the node that lets your site in and takes Origin away.`,
    );
  }

  #meet({ url, headers }: Request): void {
    const start = /^https?:\/\/([^/]+)\//.exec(url);
    // Bun leaves out of the URL what can be no host. Every browser sends one.
    const host = start?.[1] ?? headers.get("host") ?? "";
    if (host !== "" && !this.#isOurs(host)) {
      throw new Problem(
        "foreign-site",
        `the node listens on loopback and is not called ${host}. Use localhost or its address, or name it in server.advertised_addr.`,
      );
    }
    this.#known = start?.[0] ?? none;
    this.#sameSite = `://${host}`;
  }

  #isOurs(host: string): boolean {
    if (this.#names === null) return true;
    const name = host.replace(/:\d+$/, "");
    // No DNS answers for an address.
    if (/^(\[[0-9a-f:.]+\]|\d+\.\d+\.\d+\.\d+)$/.test(name)) return true;
    return name === "localhost" || name.endsWith(".localhost") || this.#names.includes(name);
  }
}
