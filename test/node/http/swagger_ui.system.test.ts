import { expect, test } from "bun:test";
import { launch } from "../console/browser.ts";
import { jsonType, send, startHttp } from "./http.ts";
import { produceFromSwaggerUi } from "./swagger_ui.ts";

test("http: Swagger UI produces a record in an offline browser", async () => {
  const { status, stored } = await produceFromSwaggerUi();
  expect(status).toContain("200");
  expect(stored).toEqual([{ amount: 12.5 }]);
});

test("http: /docs follows the theme, fits a phone, shows a write's body first, and keeps digits", async () => {
  await using cleanup = new AsyncDisposableStack();
  const base = cleanup.adopt(await startHttp(), ({ server }) => server.dispose()).base();
  await using browser = await launch();
  const page = await browser.newPage({
    viewport: { width: 360, height: 800 },
    colorScheme: "dark",
  });
  await page.goto(`${base}/docs`);
  const produce = page.locator("#operations-Getting_started-produce");
  await produce.locator(".opblock-summary-control").click();
  await produce.locator("textarea", { hasText: "user-1" }).waitFor();
  const topOf = async (selector: string) => (await produce.locator(selector).boundingBox())?.y ?? 0;
  expect(await topOf("textarea")).toBeLessThan(await topOf("table.parameters"));
  await produce.locator(".execute").click();
  await produce.locator(".live-responses-table").waitFor();
  expect(await page.evaluate("document.documentElement.scrollWidth")).toBe(360);

  const value = '{"id":9007199254740993,"price":1.10}';
  await send(
    `${base}/v1/topics/orders/records`,
    "POST",
    `{"key":"user-1","value":${value}}`,
    jsonType,
  );
  const consume = page.locator("#operations-Getting_started-consume");
  await consume.locator(".opblock-summary-control").click();
  await consume.locator('input[value="orders"]').waitFor();
  await consume.locator(".execute").click();
  const response = await consume.locator(".live-responses-table .highlight-code").innerText();
  expect(response.replace(/\s/g, "")).toContain(value);

  // Its response has no example of its own.
  const record = page.locator(".opblock", { hasText: "/partitions/{partition}/records/" }).first();
  // Swagger UI renders only the visible part of a long list.
  while ((await record.count()) === 0) await page.mouse.wheel(0, 300);
  await record.locator(".opblock-summary-control").click();
  expect(await record.locator(".example").first().innerText()).toContain('"partition": 0');

  const scheme = "getComputedStyle(document.documentElement).colorScheme";
  expect(await page.evaluate(scheme)).toBe("dark");
  // The console's switch overrides the system's theme.
  await page.evaluate(`localStorage.setItem("theme", "light")`);
  await page.reload();
  expect(await page.evaluate(scheme)).not.toBe("dark");
}, 120_000);
