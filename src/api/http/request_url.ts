// Elysia takes the path of a URL from its first slash at index 11 or later. That is wrong for a very short
// host, and for a missing or invalid Host header, with which Bun's URL is only a path.

/** Replaces such a host. Only the Host header then has the real one. */
export const placeholderOrigin = "http://host.invalid";
const pathIndexMin = 11;

/** Makes `request.url` absolute, so that routing and authentication read the same path from it. */
export function completeUrl(request: Request): void {
  const { url } = request;
  const pathIndex = url.startsWith("/") ? 0 : url.indexOf("/", "https://".length);
  if (pathIndex < 0 || pathIndex >= pathIndexMin) return;
  const { href } = new URL(placeholderOrigin + url.slice(pathIndex));
  Object.defineProperty(request, "url", { value: href });
}
