// What a person does on the page /docs: names a topic, presses Execute, and sees the answer. The
// browser reaches nothing but the node: everything else goes to a proxy that refuses it.
//
// `bun test/http/page.ts` takes the picture in docs/ anew.

import { join } from "node:path";
import { needTool, root } from "../harness/tools/tools.ts";
import { until } from "../harness/until.ts";
import { get, send, startHttp } from "./http.ts";

const operation = "#operations-Records-postV1TopicsByTopicRecords";
const answered = `${operation} .live-responses-table tbody .response-col_status`;

export interface PageTried {
  /** What the page shows of the answer. */
  readonly status: string;
  /** Values of the topic afterwards. */
  readonly stored: readonly unknown[];
  readonly picture: Uint8Array;
}

/**
 * Clicks the element itself. Where it lies is no help: the page grows while it loads, and a click that
 * comes a moment late closes the operation.
 */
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

export async function tryPage(): Promise<PageTried> {
  const { server, base } = await startHttp();
  const path = needTool("chromium", "chromium");
  const argv = ["--no-sandbox", "--proxy-server=127.0.0.1:1", "--proxy-bypass-list=127.0.0.1"];
  const backend = { type: "chrome", path, argv } as const;
  const view = new Bun.WebView({ width: 1100, height: 1250, backend });
  try {
    await send(`${base()}/v1/topics`, "POST", { name: "orders", partitions: 3 });
    await view.navigate(`${base()}/docs${operation.replace("#operations-Records-", "#/Records/")}`);
    await press(view, `${operation} [data-param-name=topic] input`);
    await view.type("orders");
    await press(view, `${operation} .execute`);
    let status = "";
    await until("the page shows the answer", async () => {
      const text = `document.querySelector("${answered}")?.textContent ?? ""`;
      status = String(await view.evaluate(text));
      return /\d/.test(status);
    });
    await view.scrollTo(answered);
    const picture = await view.screenshot({ encoding: "buffer" });
    const { body } = await get(`${base()}/v1/topics/orders/records`);
    const stored = body.records.map(({ value }: { readonly value: unknown }) => value);
    return { status, stored, picture };
  } finally {
    view.close();
    await server.dispose();
  }
}

if (import.meta.main) {
  const { status, picture } = await tryPage();
  await Bun.write(join(root, "docs/http_api.png"), picture);
  console.error(`docs/http_api.png: the page after a produce that was answered with ${status}`);
  process.exit(0);
}
