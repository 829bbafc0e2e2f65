// API documentation: the OpenAPI document, Swagger UI and the problem types.

import { swagger } from "@elysiajs/swagger";
import { Elysia } from "elysia";
import bundle from "swagger-ui-dist/swagger-ui-bundle.js" with { type: "file" };
import style from "swagger-ui-dist/swagger-ui.css" with { type: "file" };
import { Problem, problemTypes } from "../../gateway/problems.ts";

const page = `<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>Pyralog HTTP API</title>
<link rel="icon" href="data:,">
<link rel="stylesheet" href="/docs/ui.css">
</head>
<body>
<div id="page"></div>
<script src="/docs/ui.js"></script>
<script src="/docs/start.js"></script>
</body>
</html>
`;
const startScript = `SwaggerUIBundle({
  url: "/openapi.json",
  dom_id: "#page",
  deepLinking: true,
  tryItOutEnabled: true,
  validatorUrl: null,
});
`;
const securityPolicy =
  "default-src 'none'; script-src 'self'; style-src 'self' 'unsafe-inline'; img-src 'self' data:; connect-src 'self'; frame-ancestors 'none'; base-uri 'none'";

function asset(body: string | Blob, type: string): Response {
  const headers = {
    "content-type": type,
    "cache-control": "max-age=3600",
    "content-security-policy": securityPolicy,
  };
  return new Response(body, { headers });
}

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
  if (key === "mediaTypes") return undefined;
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

export function documentationRoutes(version: string) {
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
  const document = new Elysia()
    .onAfterHandle(
      ({ responseValue }) =>
        new Response(JSON.stringify(responseValue, correctDocument), {
          headers: { "content-type": "application/json" },
        }),
    )
    .use(
      swagger({ provider: "swagger-ui", path: "/docs", specPath: "/openapi.json", documentation }),
    );
  // The plugin's page loads Swagger UI from a CDN. Ours replaces it with a copy in the executable.
  return new Elysia({ detail: { hide: true } })
    .use(document)
    .get("/docs", () => asset(page, "text/html; charset=utf-8"))
    .get("/docs/start.js", () => asset(startScript, "text/javascript"))
    .get("/docs/ui.js", () => asset(Bun.file(bundle), "text/javascript"))
    .get("/docs/ui.css", () => asset(Bun.file(style), "text/css"))
    .get("/problems/:slug", ({ params }) => {
      const type = problemTypes.get(params.slug);
      if (type !== undefined) return type;
      throw new Problem(
        "not-found",
        `unknown problem type. The types are ${[...problemTypes.keys()].join(", ")}.`,
      );
    });
}
