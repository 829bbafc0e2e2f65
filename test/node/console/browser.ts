// Drives the console in Chromium, which can reach nothing but loopback.

import { readFileSync } from "node:fs";
import { type Browser, chromium, type Locator, type Page } from "playwright-core";
import { recordBrowserHits } from "../../runner/coverage/hits.ts";
import { needTool } from "../../harness/tools/tools.ts";

export function launch(): Promise<Browser> {
  const args = [
    "--disable-gpu",
    "--disable-quic",
    "--proxy-server=127.0.0.1:1",
    "--proxy-bypass-list=127.0.0.1;*.example",
    "--host-resolver-rules=MAP *.example 127.0.0.1",
  ];
  return chromium.launch({ executablePath: needTool("chromium", "chromium"), args });
}

export class ConsolePage {
  readonly page: Page;
  /** Uncaught exceptions, policy violations and requests to other origins. */
  readonly errors: string[] = [];

  private constructor(page: Page, base: string) {
    this.page = page;
    page.setDefaultTimeout(60_000);
    page.on("pageerror", (error) => this.errors.push(String(error.stack)));
    page.on("console", (message) => {
      recordBrowserHits(message.text());
      if (/Content.Security.Policy/i.test(message.text())) this.errors.push(message.text());
    });
    page.on("request", (request) => {
      if (!request.url().startsWith(base)) this.errors.push(request.url());
    });
  }

  static async open(
    browser: Browser,
    base: string,
    path = "/",
    timezoneId = "UTC",
  ): Promise<ConsolePage> {
    const context = await browser.newContext({
      viewport: { width: 1366, height: 860 },
      timezoneId,
      reducedMotion: "reduce",
    });
    const page = await context.newPage();
    const opened = new ConsolePage(page, base);
    await page.goto(base + path);
    return opened;
  }

  /** Navigates without a reload. */
  async go(path: string): Promise<void> {
    await this.page.evaluate((url) => {
      history.pushState(null, "", url);
      dispatchEvent(new PopStateEvent("popstate"));
    }, `/console${path}`);
  }

  /** The open dialog, or else the page. */
  get scope(): Locator {
    return this.page.locator("dialog[open], body:not(:has(dialog[open]))");
  }

  click(name: string, within = this.scope): Promise<void> {
    return within.getByRole("button", { name, exact: true }).first().click();
  }

  /** Sets form controls by label. */
  async fill(values: Readonly<Record<string, string>>): Promise<void> {
    for (const [label, value] of Object.entries(values)) {
      const control = this.scope
        .getByLabel(label, { exact: true })
        .and(this.page.locator("input, select, textarea"));
      if (await control.evaluate((element) => element.tagName === "SELECT"))
        await control.selectOption(value);
      else await control.fill(value);
    }
  }

  /** Fills in the open dialog, submits it and waits for it to close. */
  async submit(values: Readonly<Record<string, string>> = {}): Promise<void> {
    await this.fill(values);
    await this.page.locator("dialog [type=submit]").click();
    await this.#explain(this.page.locator("dialog").waitFor({ state: "detached" }));
  }

  see(text: string | RegExp, within = this.scope): Promise<void> {
    return this.#explain(within.getByText(text).filter({ visible: true }).first().waitFor());
  }

  async #explain(wait: Promise<void>): Promise<void> {
    await wait.catch(async (error: unknown) => {
      const text = (await this.scope.innerText()).replace(/\s+/g, " ").slice(0, 1500);
      throw new Error(`${String(error)}\nThe page shows: ${text}\n${this.errors.join("\n")}`);
    });
  }

  async logIn(user: { readonly username: string; readonly password: string }): Promise<void> {
    await this.fill({ Username: user.username, Password: user.password });
    await this.page.keyboard.press("Enter");
  }

  /** Returns the tables that scroll sideways, and the cells that cut off a number, badge or button. */
  findClipped(): Promise<string[]> {
    return this.page.evaluate(async () => {
      // A table adapts to a new width in the next frame.
      for (let i = 0; i < 2; i += 1) await new Promise(requestAnimationFrame);
      // A record's preview can start with a badge, and ends in an ellipsis by design.
      const selector =
        "html, .table, .tabs, th, td.number, td:not(.mono):has(> .badge), td:has(> button, .meter)";
      return [...document.querySelectorAll(selector)]
        .filter((each) => each.scrollWidth > each.clientWidth)
        .map((each) => `${each.tagName} is clipped: ${each.textContent.slice(0, 60)}`);
    });
  }

  /** Returns the serious and critical findings of axe-core. */
  async audit(): Promise<string[]> {
    if (await this.page.evaluate("typeof axe === 'undefined'"))
      await this.page.evaluate(
        readFileSync(Bun.resolveSync("axe-core/axe.min.js", import.meta.dir), "utf8"),
      );
    return this.page.evaluate(`axe.run({ resultTypes: ["violations"], preload: false }).then(({ violations }) => violations
      .filter(({ impact }) => impact === "serious" || impact === "critical")
      .map(({ id, nodes }) => id + ": " + nodes[0].html + " " + nodes[0].failureSummary))`);
  }
}
