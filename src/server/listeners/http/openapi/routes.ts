// API documentation: the OpenAPI document, Swagger UI and the problem types.

import { Elysia } from "elysia";
import bundle from "swagger-ui-dist/swagger-ui-bundle.js" with { type: "file" };
import style from "swagger-ui-dist/swagger-ui.css" with { type: "file" };
import { Problem, problemTypes } from "../../../gateway/problems.ts";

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

/** `routes` returns all routes of the finished application. */
export function documentationRoutes(version: string, routes: () => Elysia["routes"]) {
  let document: Promise<string> | undefined;
  // The swagger plugin's page loads Swagger UI from a CDN. Ours uses a copy in the executable.
  return new Elysia({ detail: { hide: true } })
    .get("/openapi.json", async () => {
      const { generateDocument } = await import("./document.ts");
      document ??= generateDocument(routes(), version);
      return new Response(await document, { headers: { "content-type": "application/json" } });
    })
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
