import { expect, test } from "bun:test";
import { tryPage } from "./page.ts";

test("[system] http: a record is produced from the page by hand, in a browser without a network", async () => {
  const { status, stored } = await tryPage();
  expect(status).toContain("200");
  expect(stored).toEqual([{ amount: 12.5 }]);
});
