import { expect, test } from "bun:test";
import { parseConnectionLimit } from "./fd_limit.ts";

test("server: the connection limit reserves file descriptors for the log", () => {
  const line = "Max open files            1024                 524288               files     \n";
  expect(parseConnectionLimit(`Limit  Soft Limit  Hard Limit  Units\n${line}`)).toBe(768);
  expect(parseConnectionLimit(line.replace("1024", "64"))).toBe(1);
  expect(parseConnectionLimit("Max open files            unlimited            unlimited")).toBe(
    Infinity,
  );
});
