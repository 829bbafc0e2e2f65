// The names in the path of a request.

import { Problem } from "../gateway/problems.ts";

const encodedSlash = /%2f/i;

/**
 * For a change that has another route below it. A client resolves the name at the end of that route's path
 * before it sends the request, so `/topics/a/delayed/..` arrives as `/topics/a/`, and `/config/.` or
 * an empty name as `/config/`. Only the final slash is left of the name.
 */
export function rejectFinalSlash({ url }: Request): void {
  const queryIndex = url.indexOf("?");
  if (url.at(queryIndex < 0 ? -1 : queryIndex - 1) !== "/") return;
  throw new Problem(
    "bad-parameter",
    'the path ends with a slash, which is also what a URL makes of the names "", "." and "..". Remove the slash. For such a name, use the CLI or the TypeScript client.',
  );
}

/**
 * Decodes the slashes of `params` in place. Elysia leaves them encoded, so it has the same value for the
 * names "a/b" and "a%2Fb". Only the URL can tell the two apart.
 */
export function decodeSlashes(
  request: Request,
  route: string,
  params: Record<string, unknown> = {},
): void {
  for (const name in params) {
    const value = params[name];
    if (typeof value !== "string" || !encodedSlash.test(value)) continue;
    const index = route.split("/").indexOf(`:${name}`);
    const parts = new URL(request.url).pathname.split("/")[index]?.split(encodedSlash) ?? [];
    const decoded = decode(parts);
    if (decoded?.join("%2F").toLowerCase() !== value.toLowerCase())
      throw new Problem("not-found", "the path is invalid. Percent-encode each name as UTF-8.");
    params[name] = decoded.join("/");
  }
}

function decode(parts: readonly string[]): string[] | undefined {
  try {
    return parts.map(decodeURIComponent);
  } catch {
    return undefined;
  }
}
