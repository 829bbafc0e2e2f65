import { expect, test } from "bun:test";
import { parseConnectionLimit, reserveForPeers } from "./fd_limit.ts";

test("server: the connection limit reserves file descriptors for the log", () => {
  const line = "Max open files            1024                 524288               files     \n";
  expect(parseConnectionLimit(`Limit  Soft Limit  Hard Limit  Units\n${line}`)).toBe(768);
  expect(parseConnectionLimit(line.replace("1024", "64"))).toBe(1);
  expect(parseConnectionLimit("Max open files            unlimited            unlimited")).toBe(
    Infinity,
  );
});

test("server: the reserve grows with the cluster", () => {
  expect([0, 1, 3, 50, 500].map((nodes) => reserveForPeers(768, nodes))).toEqual([
    768, 768, 756, 474, 1,
  ]);
});
