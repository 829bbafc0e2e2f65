import { expect, test } from "bun:test";
import { produceFromSwaggerUi } from "./swagger_ui.ts";

test("http: Swagger UI produces a record in an offline browser", async () => {
  const { status, stored } = await produceFromSwaggerUi();
  expect(status).toContain("200");
  expect(stored).toEqual([{ amount: 12.5 }]);
});
