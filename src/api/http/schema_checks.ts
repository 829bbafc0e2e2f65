// Checks requests and responses against the schemas of their routes. Elysia must never find a
// violation itself: its `ValidationError` pretty-prints the value many times before any hook runs.

import { KindGuard, type TSchema } from "@sinclair/typebox";
import { type Context, type Elysia, getSchemaValidator } from "elysia";
import { abbreviate } from "../../text/abbreviate.ts";
import { Problem } from "../gateway/problems.ts";
import type { Log } from "../../server/observability/log.ts";
import { pointerCharsMax, validationProblem } from "./errors.ts";
import { dropNulls } from "./null_fields.ts";

type Part = "headers" | "params" | "query" | "body";
type Hook = { readonly fn: (values: Context & { readonly responseValue: unknown }) => void };

const nameCharsMax = 32 * 1024;

/** The fields of a route that Elysia reads when it compiles the route, at its first request. */
interface RouteHooks extends Partial<Record<Part, TSchema>> {
  readonly response?: Readonly<Record<string, TSchema>>;
  transform?: readonly Hook[];
  mapResponse?: readonly Hook[];
}

/** Adds the checks to all routes of a finished application, before it listens. */
export function addSchemaChecks(routes: Elysia["routes"], log: Log): void {
  for (const route of routes) {
    const hooks = route.hooks as RouteHooks; // proof: all our schemas are TypeBox schemas
    // Elysia validates a request directly after its last `transform` hook.
    hooks.transform = [...(hooks.transform ?? []), ...requestChecks(hooks)];
    if (hooks.response === undefined) continue;
    const check = responseCheck(hooks.response, `${route.method} ${route.path}`, log);
    hooks.mapResponse = [check, ...(hooks.mapResponse ?? [])];
  }
}

/** One hook per part, because Elysia parses every part that the source text of a hook names. */
function requestChecks(schemas: RouteHooks): Hook[] {
  const hooks: Hook[] = [];
  const add = (part: Part, hookOf: (check: (value: unknown) => void) => Hook["fn"]): void => {
    const schema = schemas[part];
    if (schema !== undefined) hooks.push({ fn: hookOf(requestCheck(part, schema)) });
  };
  add("headers", (check) => ({ headers }) => {
    check(headers);
  });
  add("params", (check) => ({ params }) => {
    check(params);
  });
  const flags = flagsOf(schemas.query);
  add("query", (check) => ({ query }) => {
    parseFlags(flags, query);
    check(query);
    copyValues(query);
  });
  add("body", (check) => ({ body }) => {
    check(body);
  });
  return hooks;
}

function flagsOf(schema: TSchema | undefined): readonly string[] {
  const fields = KindGuard.IsObject(schema) ? Object.entries(schema.properties) : [];
  return fields.filter(([, field]) => field["type"] === "boolean").map(([name]) => name);
}

function parseFlags(flags: readonly string[], query: Record<string, unknown>): void {
  for (const name of flags) {
    const text = query[name];
    if (text === "true" || text === "false") query[name] = text === "true";
  }
}

/** A substring keeps its whole URL alive, and a cache that stores it counts only its own length. */
export function copyValues(values: Record<string, unknown>): void {
  for (const name in values) {
    const value = values[name];
    if (typeof value === "string") values[name] = Buffer.from(value).toString();
  }
}

function requestCheck(part: Part, schema: TSchema): (value: unknown) => void {
  const violationsOf = lazyValidator(schema, {
    coerce: part !== "body",
    additionalProperties: part === "headers",
  });
  return (value) => {
    if (violationsOf(value) === null) return;
    if (part === "body") dropNulls(schema, value);
    const violations = violationsOf(value);
    if (violations === null) return;
    if (hasLongName(value))
      throw new Problem("validation", `a field name in the ${part} is too long. See /docs.`);
    if (part !== "params") throw validationProblem(violations, `the ${part}`);
    throw new Problem("not-found", validationProblem(violations, "the path").message);
  };
}

/** A violation has its path in several copies, which take 0.6 s and 100 MB for a name of 8 MB. */
function hasLongName(value: unknown): boolean {
  if (typeof value !== "object" || value === null) return false;
  return Object.entries(value).some(
    ([name, each]) => name.length > nameCharsMax || hasLongName(each),
  );
}

/**
 * Logs the route's first violation, which fails a test. The response is sent anyway, because it can
 * contain what another client has stored. `responseSchema` turns off Elysia's own check.
 */
function responseCheck(schemas: Readonly<Record<string, TSchema>>, route: string, log: Log): Hook {
  const validators = Object.entries(schemas).map(([status, schema]) => ({
    status: Number(status),
    violationsOf: lazyValidator(schema),
  }));
  let isLogged = false;
  return {
    fn: ({ responseValue, set }) => {
      if (isLogged || responseValue instanceof Response) return;
      const validator = validators.find(({ status }) => status === set.status);
      const violation = validator?.violationsOf(responseValue)?.First();
      if (violation === undefined) return;
      isLogged = true;
      const pointer = abbreviate(violation.path, pointerCharsMax);
      log.warn("http-response-invalid", { route, pointer, error: violation.message });
    },
  };
}

/** The result returns null for a valid value. Its violations are computed as they are read. */
function lazyValidator(schema: TSchema, options: Parameters<typeof getSchemaValidator>[1] = {}) {
  let compiled: ReturnType<typeof getSchemaValidator<TSchema>> | undefined;
  return (value: unknown) => {
    compiled ??= getSchemaValidator(schema, options);
    return compiled.Check(value) ? null : compiled.Errors(value);
  };
}
