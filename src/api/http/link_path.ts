// The paths of signed links. Their token replaces the login, and grants nothing to a page that lacks it, so
// the checks of `Origin` and `Host` do not apply.

export const linkPath = "/links/records";
export const jobLinkPath = "/links/job";
export const linkPaths: readonly string[] = [linkPath, jobLinkPath];

/** Of every response on those paths. No cache may keep one beyond the end of its link. */
const linkHeaders = {
  "access-control-allow-origin": "*",
  "access-control-expose-headers": "*",
  "cache-control": "no-store",
} as const;

export function addLinkHeaders(response: Response): Response {
  for (const [name, value] of Object.entries(linkHeaders)) response.headers.set(name, value);
  return response;
}

/** Requires an absolute URL (`completeUrl`). */
export function isLinkRequest({ url, method }: Request): boolean {
  const start = url.indexOf("/", "https://".length);
  if (!url.startsWith("/links/", start)) return false;
  const isWholePath = linkPaths.some(
    (path) => url.startsWith(path, start) && (url[start + path.length] ?? "?") === "?",
  );
  return isWholePath && (method === "GET" || method === "OPTIONS");
}

/** A script that resumes a stream with `fetch` sends Last-Event-ID, which needs a preflight. */
export function linkPreflight({ method }: Request): Response | undefined {
  if (method !== "OPTIONS") return undefined;
  const allowed = { "access-control-allow-headers": "*", "access-control-max-age": "7200" };
  return new Response(null, { status: 204, headers: { ...linkHeaders, ...allowed } });
}
