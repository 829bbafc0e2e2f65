// Generates the OpenAPI document. Imported on first use, because the plugin is slow to load.

import { swagger } from "@elysiajs/swagger";
import type { TSchema } from "@sinclair/typebox";
import { Elysia } from "elysia";
import { MediaType } from "../media_types.ts";
import { bodyExamples, pathExampleOf, queryExamples } from "./examples.ts";
import { Models } from "./models.ts";

type Content = Readonly<Record<string, { readonly schema?: TSchema }>>;

/** The options of a route that describe it. */
interface RouteOptions extends Partial<Record<"params" | "query" | "headers" | "body", TSchema>> {
  /** By status, from `responseSchema`. */
  readonly response?: Record<
    string,
    { response: { schema: TSchema; description: string; mediaTypes: readonly string[] } }
  >;
  readonly detail?: {
    readonly hide?: boolean;
    /** From `describeHeaders`. */
    readonly headers?: TSchema;
    readonly requestBody?: { readonly content: Content };
  };
}

/** The parts of the generated document that are changed afterward. */
export interface OpenApiDocument {
  readonly info: object;
  readonly components: object;
  readonly paths: Record<string, Record<string, Operation>>;
}

export interface Operation {
  readonly operationId: string;
  readonly tags: readonly string[];
  readonly parameters?: readonly {
    readonly in: string;
    readonly name: string;
    example?: unknown;
  }[];
  readonly requestBody?: { readonly content: Record<string, { example?: unknown }> };
  readonly responses: Record<string, { readonly content?: Record<string, object> }>;
}

function addExamples({ paths }: OpenApiDocument): void {
  for (const [path, operations] of Object.entries(paths))
    for (const [method, { operationId, parameters = [], requestBody }] of Object.entries(
      operations,
    )) {
      const json = requestBody?.content[MediaType.json];
      if (json !== undefined) json.example = bodyExamples[operationId];
      // One click must not delete a topic or stop a node.
      if (json === undefined && method !== "get" && method !== "head") continue;
      for (const each of parameters)
        each.example =
          each.in === "path"
            ? pathExampleOf(path, each.name)
            : queryExamples[operationId]?.[each.name];
    }
}

function mapValues<T, R>(
  values: Readonly<Record<string, T>>,
  map: (value: T, key: string) => R,
): Record<string, R> {
  return Object.fromEntries(Object.entries(values).map(([key, value]) => [key, map(value, key)]));
}

/** Generated clients take a file or bytes for the format `binary`, and would encode a string. */
function opaqueSchemaOf(mediaType: string): object {
  const isText = mediaType.startsWith("text/") || mediaType.endsWith("json");
  return isText ? { type: "string" } : { type: "string", format: "binary" };
}

/** The bodies are described here, because the plugin lists JSON, form data and text for each. */
function describeRoute(
  { params, query, headers: checked, body, response = {}, detail: all = {} }: RouteOptions,
  models: Models,
): object {
  const { headers = checked, ...detail } = all;
  const convert = (content: Content) =>
    mapValues(content, ({ schema }, type) => ({
      schema: schema === undefined ? opaqueSchemaOf(type) : models.convert(schema),
    }));
  const responses = mapValues(response, (each) => {
    const { schema, description, mediaTypes } = each.response;
    const entries = mediaTypes.map((type, i) => [type, i === 0 ? { schema } : {}] as const);
    return { description, content: convert(Object.fromEntries(entries)) };
  });
  const content =
    body === undefined ? detail.requestBody?.content : { [MediaType.json]: { schema: body } };
  return {
    ...mapValues({ params, query, headers }, (schema) => schema && models.convert(schema)),
    detail: {
      ...detail,
      // Gives the Java client a builder, instead of a positional argument for each optional parameter.
      "x-group-parameters": true,
      responses,
      requestBody: content && { required: true, content: convert(content) },
    },
  };
}

/** The plugin describes its own application, so it gets a copy of the routes. */
export async function generateDocument(
  routes: Elysia["routes"],
  version: string,
): Promise<OpenApiDocument> {
  const documentation = {
    openapi: "3.1.0",
    info: {
      title: "Pyralog",
      version,
      description: "Produce and consume records, and manage topics, consumer groups and nodes.",
      license: { name: "Apache-2.0", identifier: "Apache-2.0" },
    },
    servers: [{ url: "/" }],
    components: {
      securitySchemes: {
        basic: { type: "http", scheme: "basic" },
        bearer: { type: "http", scheme: "bearer", bearerFormat: "JWT" },
      } as const,
    },
    // The empty alternative is a listener without authentication.
    security: [{}, { basic: [] }, { bearer: [] }],
  };
  const models = new Models();
  const app = new Elysia()
    // Elysia gives each model an `$id`, which would change the base of the references in it.
    .onAfterHandle(({ responseValue }) =>
      JSON.stringify(responseValue, (key, value: unknown) => (key === "$id" ? undefined : value)),
    )
    .use(swagger({ provider: "swagger-ui", documentation }));
  for (const { method, path, handler, hooks } of routes) {
    const options = hooks as RouteOptions; // proof: all our schemas are TypeBox schemas
    if (options.detail?.hide === true) continue;
    app.route(method, path, handler, describeRoute(options, models));
    await new Promise(setImmediate); // This runs on the data thread.
  }
  app.model(Object.fromEntries(models.byName));
  const response = await app.handle(new Request("http://localhost/swagger/json"));
  const document = (await response.json()) as OpenApiDocument; // proof: the plugin writes OpenAPI
  addExamples(document);
  return document;
}
