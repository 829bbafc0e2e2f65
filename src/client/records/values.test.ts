import { expect, test } from "bun:test";
import { headersOf } from "./records.ts";
import { ValueCodec } from "./values.ts";

test("values: the copied headers of a text do not make another value a string", () => {
  const given = new ValueCodec("test", { format: "text" }).headersFor("17", undefined) ?? [];
  const headers = headersOf(given);
  const decode = (text: string) =>
    new ValueCodec("test", {}).decode({ value: Buffer.from(text), headers });
  expect(["17", "18", '{"id":17}', "tea"].map(decode)).toEqual(["17", 18, { id: 17 }, "tea"]);
});
