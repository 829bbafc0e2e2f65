// Typed requests to the HTTP API. A route is written as in the server, such as "GET /v1/topics/:topic",
// and its types are looked up in `HttpApi`, so an API change that breaks the console fails to compile.

import { devHeader } from "../../contracts/operations/dev_cluster.ts";
import { httpPageMax } from "../../limits/limits.ts";
import { inWordsOfConsole } from "./wording.ts";
import type { HttpApi } from "../../api/http/app.ts";

type At<T, K> = K extends keyof T ? T[K] : never;
type Walk<T, P> = P extends `${infer Head}/${infer Rest}` ? Walk<At<T, Head>, Rest> : At<T, P>;
/** As a default, the routes are inferred before a lookup has used up part of the compiler's depth. */
type Route<R, Routes = HttpApi["~Routes"]> = R extends `${infer Method} /${infer Path}`
  ? At<Walk<Routes, Path>, Lowercase<Method>>
  : never;

/** `never` if the API has no such route. */
export type Known<R> = [Route<R>] extends [never] ? never : R;
export type Output<R> = Exclude<At<At<Route<R>, "response">, 200 | 201 | 204>, Response>;
export type ItemOf<R> = At<At<Output<R>, "items">, number>;
export interface Input<R> {
  readonly params?: At<Route<R>, "params">;
  readonly query?: At<Route<R>, "query">;
  /** A Blob is sent unchanged, with its own media type. */
  readonly body?: At<Route<R>, "body">;
}

const timeoutMs = { read: 15_000, write: 120_000 };

export const connection = {
  authorization: null as string | null, // proof: widens the initial value
  /** Replaces `authorization` if it is about to expire. */
  renew: (): Promise<void> => Promise.resolve(),
  isDev: false,
};

export class ApiError extends Error {
  /** 0 if there was no response. */
  readonly status: number;
  readonly title: string;
  /** The end of the problem's `type`, such as "not-found". Empty for another kind of error. */
  readonly slug: string;

  constructor(status: number, title: string, detail: string, slug = "") {
    super(inWordsOfConsole(detail));
    this.status = status;
    this.title = title;
    this.slug = slug;
  }
}

export function hasStatus(error: unknown, status: number): boolean {
  return error instanceof ApiError && error.status === status;
}

/** Returns a successful response, or throws an `ApiError`. */
export async function send(url: string, init: RequestInit): Promise<Response> {
  const headers = new Headers(init.headers);
  // Suppresses the browser's own login dialog.
  headers.set("x-requested-with", "console");
  // Only the API needs a login, and a renewal itself reads from /console.
  if (!headers.has("authorization") && !url.startsWith("/console/")) {
    await connection.renew();
    if (connection.authorization !== null) headers.set("authorization", connection.authorization);
  }
  const timeout = AbortSignal.timeout(init.method === "GET" ? timeoutMs.read : timeoutMs.write);
  const signal = init.signal ? AbortSignal.any([init.signal, timeout]) : timeout;
  const fail = (): never => {
    const advice = "Check the node, or open the console on another one.";
    if (!timeout.aborted)
      throw new ApiError(0, "Cannot reach the node", `${location.host} did not respond. ${advice}`);
    const outcome = init.method === "GET" ? "" : " A change may still take effect.";
    const detail = `${location.host} did not respond in time.${outcome} ${advice}`;
    throw new ApiError(0, "The request timed out", detail);
  };
  const response = await fetch(url, { ...init, headers, signal, cache: "no-store" }).catch(fail);
  connection.isDev = response.headers.has(devHeader);
  // The timeout also covers the body, and its reader would get the browser's own error.
  if (response.ok)
    return response
      .clone()
      .arrayBuffer()
      .then(() => response, fail);
  // The schema registry reports `message`, and a proxy may not return JSON at all.
  const body = (await response.json().catch(() => ({}))) as Record<string, string>; // proof: RFC 9457
  const detail = body["detail"] ?? body["message"] ?? `HTTP status ${response.status}.`;
  const slug = /[\w-]*$/.exec(body["type"] ?? "")?.[0];
  throw new ApiError(response.status, body["title"] ?? "The request failed", detail, slug);
}

/** A browser resolves these names in a path, so a request would reach another resource. */
export function isUnaddressable(name: string): boolean {
  return name === "" || name === "." || name === "..";
}

export function describeUnaddressable(name: string): string {
  return `A URL cannot contain the name "${name}". Use the CLI or the TypeScript client for it.`;
}

export async function rawRequest<R extends string>(
  route: Known<R>,
  input: Input<R>,
  init: RequestInit = {},
): Promise<Response> {
  const [method = "", pattern = ""] = route.split(" ");
  const texts = (values: unknown) =>
    new URLSearchParams(Object.entries(values ?? {}).map(([name, value]) => [name, String(value)]));
  const params = texts(input.params);
  const unaddressable = params.values().find(isUnaddressable);
  if (unaddressable !== undefined)
    throw new ApiError(400, "Invalid name", describeUnaddressable(unaddressable));
  const path = pattern.replace(/:(\w+)/g, (_, name: string) =>
    encodeURIComponent(params.get(name) ?? ""),
  );
  const query = texts(input.query);
  const url = query.size === 0 ? path : `${path}?${query.toString()}`;
  return send(url, { ...init, method, body: encodeBody(input.body) });
}

function encodeBody(body: unknown): Blob | null {
  if (body === undefined || body instanceof Blob) return body ?? null;
  return new Blob([JSON.stringify(body)], { type: "application/json" });
}

export async function request<R extends string>(
  route: Known<R>,
  input: Input<R> = {},
  signal: AbortSignal | null = null,
  headers: Record<string, string> = {},
): Promise<Output<R>> {
  const text = await (await rawRequest(route, input, { signal, headers })).text();
  return JSON.parse(text || "null") as Output<R>; // proof: the server validates its responses
}

/** Reads all pages of a listing. */
export async function requestAll<R extends string>(
  route: Known<R>,
  input: Input<R>,
  signal: AbortSignal,
): Promise<ItemOf<R>[]> {
  type Page = { items: ItemOf<R>[]; nextCursor: string | null };
  const all: ItemOf<R>[] = [];
  for (let cursor: string | null = ""; cursor !== null;) {
    const query = Object.assign({ limit: httpPageMax }, cursor && { cursor }, input.query);
    const page: unknown = await request(route, { ...input, query }, signal);
    const { items, nextCursor } = page as Page; // proof: all listings share `pageSchema`
    all.push(...items);
    cursor = nextCursor;
  }
  return all;
}
