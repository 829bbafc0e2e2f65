// Drives /docs in a browser: clicks Execute on the unedited example, and reads the response. All traffic
// except to the node goes to an unreachable proxy.

import { needTool } from "../../harness/tools/tools.ts";
import { until } from "../../harness/until.ts";
import { get, startHttp } from "./http.ts";

const operation = "#operations-Getting_started-produce";
const statusCell = `${operation} .live-responses-table tbody .response-col_status`;

export interface BrowserResult {
  /** The status code shown on the page. */
  readonly status: string;
  /** Values of the topic afterward. */
  readonly stored: readonly unknown[];
}

/** Clicks by selector, not by coordinates, because the layout shifts while the page loads. */
async function press(view: Bun.WebView, selector: string): Promise<void> {
  await until(`${selector} can be clicked`, async () => {
    const clicked = await view.evaluate(`(() => {
      const element = document.querySelector(${JSON.stringify(selector)});
      if (element === null || element.disabled || element.offsetParent === null) return false;
      element.focus();
      element.click();
      return true;
    })()`);
    return clicked === true;
  });
}

export async function produceFromSwaggerUi(): Promise<BrowserResult> {
  const { server, base } = await startHttp();
  const path = needTool("chromium", "chromium");
  const argv = ["--no-sandbox", "--proxy-server=127.0.0.1:1", "--proxy-bypass-list=127.0.0.1"];
  const backend = { type: "chrome", path, argv } as const;
  const view = new Bun.WebView({ width: 1100, height: 1250, backend });
  try {
    await view.navigate(`${base()}/docs`);
    await press(view, `${operation} .opblock-summary-control`);
    // Swagger UI fills in the examples after it has shown the form.
    await until("the examples are filled in", async () => {
      const fields = `document.querySelectorAll("${operation} :is(input, textarea)")`;
      const values = await view.evaluate(`[...${fields}].map((each) => each.value).join()`);
      return /orders.*user-1/s.test(String(values));
    });
    await press(view, `${operation} .execute`);
    let status = "";
    await until("the page shows the response", async () => {
      const text = `document.querySelector("${statusCell}")?.textContent ?? ""`;
      status = String(await view.evaluate(text));
      return /\d/.test(status);
    });
    const { body } = await get(`${base()}/v1/topics/orders/records`);
    const stored = body.records.map(({ value }: { readonly value: unknown }) => value);
    return { status, stored };
  } finally {
    view.close();
    await server.dispose();
  }
}
