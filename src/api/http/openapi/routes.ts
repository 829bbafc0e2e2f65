// API documentation: the OpenAPI document, Swagger UI and the problem types.

import { Elysia } from "elysia";
import bundle from "swagger-ui-dist/swagger-ui-bundle.js" with { type: "file" };
import style from "swagger-ui-dist/swagger-ui.css" with { type: "file" };
import { respondShared } from "../responses.ts";
import { Problem, problemTypes } from "../../gateway/problems.ts";
import { arrangeForPage } from "./page.ts";

/** Swagger UI has no options for the order of a form's parts, and its tables need a wide window. */
const pageStyle = `
body { margin: 0; }
.swagger-ui .info .url { display: none; }
.swagger-ui .opblock-section:has(> .opblock-section-request-body) {
  display: flex; flex-direction: column; reading-flow: flex-visual;
}
.swagger-ui .opblock-section-request-body { order: -1; }
.swagger-ui .opblock textarea { min-height: 160px; }
@media (max-width: 640px) {
  .swagger-ui .wrapper { padding: 0 8px; }
  .swagger-ui .info { margin: 20px 0; }
  .swagger-ui .scheme-container { padding: 12px 0; }
  .swagger-ui .opblock-tag { flex-wrap: wrap; }
  .swagger-ui .opblock-tag small { flex: 1 0 100%; order: 1; padding: 0; }
  .swagger-ui .opblock-tag .expand-operation { margin-left: auto; }
  .swagger-ui .opblock .opblock-summary-method { min-width: 56px; font-size: 12px; }
  .swagger-ui .opblock .opblock-summary-path { max-width: none; word-break: break-all; }
  .swagger-ui .opblock .opblock-summary-description { flex-basis: 100%; }
  .swagger-ui .opblock .opblock-section-header { flex-wrap: wrap; gap: 8px; padding: 8px 12px; }
  .swagger-ui .opblock :is(.table-container, .responses-inner, .execute-wrapper, .btn-group,
    .opblock-description-wrapper) { padding: 12px; }
  .swagger-ui :is(.parameters, .responses-table),
  .swagger-ui :is(.parameters, .responses-table) > tbody,
  .swagger-ui :is(.parameters, .responses-table) > tbody > tr,
  .swagger-ui :is(.parameters, .responses-table) > tbody > tr > td {
    display: block; width: auto; max-width: none; min-width: 0;
  }
  .swagger-ui :is(.parameters, .responses-table) > thead,
  .swagger-ui :is(.parameters, .responses-table) > tbody > tr > td.response-col_links { display: none; }
  .swagger-ui table.parameters > tbody > tr > td { margin: 0; padding: 8px 0 0; }
  .swagger-ui .parameters :is(.parameter__name, .parameter__type, .parameter__in) { display: inline; }
  .swagger-ui :is(select, input) { max-width: 100%; }
  .swagger-ui .model-box { max-width: 100%; overflow-x: auto; }
}
`;
const page = `<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>Pyralog HTTP API</title>
<link rel="icon" href="data:,">
<link rel="stylesheet" href="/docs/ui.css">
<style>${pageStyle}</style>
</head>
<body>
<div id="page"></div>
<script src="/docs/ui.js"></script>
<script src="/docs/start.js"></script>
</body>
</html>
`;
/** The theme is the one that the user has picked in the console, or else the system's. */
const startScript = `const prefersDark = matchMedia("(prefers-color-scheme: dark)");
function applyTheme() {
  const theme = localStorage.getItem("theme") ?? (prefersDark.matches ? "dark" : "light");
  document.documentElement.classList.toggle("dark-mode", theme === "dark");
}
applyTheme();
prefersDark.onchange = onstorage = applyTheme;
// Swagger UI would show a response after JSON.parse has rounded its numbers.
const keepDigits = (key, value, { source }) =>
  typeof value === "number" ? JSON.rawJSON(source) : value;
const responseBody = (Original, { React }) => (props) => {
  if (!/json/i.test(props.contentType)) return React.createElement(Original, props);
  let text = props.content;
  try {
    text = JSON.stringify(JSON.parse(text, keepDigits), null, 2);
  } catch {
    // NDJSON, or a browser without JSON.rawJSON: the text is shown as it is.
    if (typeof text !== "string") return React.createElement(Original, props);
  }
  const code = { language: "json", downloadable: true, fileName: "response.json", canCopy: true };
  return React.createElement("div", null,
    React.createElement("h5", null, "Response body"),
    React.createElement(props.getComponent("HighlightCode", true), code, text));
};
SwaggerUIBundle({
  plugins: [() => ({ wrapComponents: { responseBody } })],
  url: "/docs/page.json",
  defaultModelsExpandDepth: 0,
  dom_id: "#page",
  deepLinking: true,
  tryItOutEnabled: true,
  validatorUrl: null,
});
`;
const securityPolicy =
  "default-src 'none'; script-src 'self'; style-src 'self' 'unsafe-inline'; img-src 'self' data:; connect-src 'self'; frame-ancestors 'none'; base-uri 'none'";

const assets = new Map<string, Promise<Uint8Array<ArrayBuffer>>>();

/** `source` is the text, or the path of an embedded file. */
async function asset(source: string, type: string, isFile = false): Promise<Response> {
  const body = assets.get(source) ?? (isFile ? Bun.file(source) : new Blob([source])).bytes();
  assets.set(source, body);
  const headers = {
    "content-type": type,
    "cache-control": "max-age=3600",
    "content-security-policy": securityPolicy,
  };
  return respondShared(await body, { headers });
}

/** `routes` returns all routes of the finished application. */
export function documentationRoutes(version: string, routes: () => Elysia["routes"]) {
  let documents: Promise<Record<"api" | "page", Uint8Array<ArrayBuffer>>> | undefined;
  const respondWith = async (name: "api" | "page"): Promise<Response> => {
    documents ??= import("./document.ts").then(async ({ generateDocument }) => {
      const document = await generateDocument(routes(), version);
      const encode = (value: object) => Buffer.from(JSON.stringify(value));
      return { api: encode(document), page: encode(arrangeForPage(document)) };
    });
    return respondShared((await documents)[name], {
      headers: { "content-type": "application/json" },
    });
  };
  // The swagger plugin's page loads Swagger UI from a CDN. Ours uses a copy in the executable.
  return new Elysia({ detail: { hide: true } })
    .get("/openapi.json", async () => respondWith("api"))
    .get("/docs/page.json", async () => respondWith("page"))
    .get("/docs", async () => asset(page, "text/html; charset=utf-8"))
    .get("/docs/start.js", async () => asset(startScript, "text/javascript"))
    .get("/docs/ui.js", async () => asset(bundle, "text/javascript", true))
    .get("/docs/ui.css", async () => asset(style, "text/css", true))
    .get("/problems/:slug", ({ params }) => {
      const type = problemTypes.get(params.slug);
      if (type !== undefined) return type;
      throw new Problem(
        "not-found",
        `unknown problem type. The types are ${[...problemTypes.keys()].join(", ")}.`,
      );
    });
}
