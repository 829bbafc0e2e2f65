// Generates the OpenAPI document. Imported on first use, because the plugin is slow to load.

import { swagger } from "@elysiajs/swagger";
import { Elysia } from "elysia";

/** What the swagger plugin generates from a `responseSchema`. */
interface GeneratedResponse {
  readonly description: string;
  readonly mediaTypes: readonly string[];
  readonly content?: Readonly<Record<string, unknown>>;
}

/**
 * A JSON.stringify replacer that corrects two guesses of the swagger plugin. It lists JSON, form data
 * and text for every body, and it labels the document OpenAPI 3.0 although TypeBox schemas need 3.1.
 */
function correctDocument(key: string, value: unknown): unknown {
  if (key === "openapi") return "3.1.0";
  if (key === "mediaTypes" || key === "noValidate") return undefined;
  if (typeof value !== "object" || value === null) return value;
  if ("multipart/form-data" in value) return { "application/json": value["multipart/form-data"] };
  if (!("mediaTypes" in value && "content" in value)) return value;
  const { description, mediaTypes, content } = value as GeneratedResponse; // proof: only responses have both fields
  const entries = mediaTypes.map((type, i): [string, unknown] => [
    type,
    i === 0 ? content?.["application/json"] : {},
  ]);
  return { description, content: Object.fromEntries(entries) };
}

/** Returns the document as JSON. The plugin describes its own application, so it gets a copy of the routes. */
export async function generateDocument(routes: Elysia["routes"], version: string): Promise<string> {
  const documentation = {
    info: {
      title: "Pyralog",
      version,
      description: "Produce and consume records, and manage topics, consumer groups and nodes.",
      license: { name: "Apache-2.0" },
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
  const app = new Elysia()
    .onAfterHandle(({ responseValue }) => JSON.stringify(responseValue, correctDocument))
    .use(swagger({ provider: "swagger-ui", documentation }));
  for (const { method, path, handler, hooks } of routes) {
    app.route(method, path, handler, hooks);
    await new Promise(setImmediate); // This runs on the data thread.
  }
  const response = await app.handle(new Request("http://localhost/swagger/json"));
  return response.text();
}
