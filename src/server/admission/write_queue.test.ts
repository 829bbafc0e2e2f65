import { expect, test } from "bun:test";
import { WriteQueue } from "./write_queue.ts";

const megabyte = 1e6;

function fullQueue() {
  const window = {
    now: 0,
    roomBytes: 0,
    get pendingBytes(): number {
      return -this.roomBytes;
    },
    hasRoom: (_bytes: number, promisedBytes: number) => promisedBytes < window.roomBytes,
  };
  const ring = { hasSpace: true };
  const queue = new WriteQueue(window, () => ring.hasSpace);
  const started: string[] = [];
  /** The writer sends `count` requests, each once the one before has started. */
  const write = (owner: string, writer: string, bytes: number, count = 1): void => {
    const start = (): void => {
      started.push(writer);
      window.roomBytes -= bytes;
      if (count > 1) write(owner, writer, bytes, count - 1);
    };
    const turn = queue.enter(owner, writer, bytes, () => {
      turn?.end();
      start();
    });
    if (turn === null) start();
  };
  const commit = (bytes: number): string => {
    window.now += 10;
    window.roomBytes += bytes;
    queue.grant();
    return started.splice(0).join("");
  };
  return { window, ring, queue, write, commit };
}

test("write queue: owners take turns, and so do the writers of an owner", () => {
  const { write, commit } = fullQueue();
  for (const writer of "abc") write("first", writer, megabyte, 9);
  write("second", "X", megabyte, 9);
  expect(Array.from({ length: 8 }, () => commit(megabyte)).join("")).toBe("aXbXcXaX");
});

test("write queue: turns are equal in bytes, not in requests", () => {
  const { write, commit } = fullQueue();
  write("owner", "L", 2 * megabyte, 99);
  write("owner", "s", megabyte / 2, 99);
  const order = commit(40 * megabyte);
  expect([order.split("L").length - 1, order.split("s").length - 1]).toEqual([10, 40]);
});

test("write queue: light writers pass a full window, but not a full ring, and not without bound", () => {
  const { ring, write, commit } = fullQueue();
  write("owner", "H", megabyte);
  for (let i = 0; i < 2000; i += 1) write("owner", `${i}.`, 1024);
  ring.hasSpace = false;
  expect(commit(0)).toBe("");
  ring.hasSpace = true;
  expect(commit(0).split(".")).toHaveLength(257);
  expect(commit(0)).toBe("");
  // Their commits return the allowance, although the window stays full.
  expect(commit(256 * 1024).split(".")).toHaveLength(257);
});

test("write queue: bytes that other writers add to a full window leave the light ones' allowance", () => {
  const { write, commit } = fullQueue();
  write("owner", "H", megabyte);
  expect(commit(0)).toBe("");
  write("owner", "l", 100);
  expect(commit(-megabyte)).toBe("l");
});

test("write queue: a dropped request gives up its place, and an unused turn counts for one tick", () => {
  const { queue, write, commit } = fullQueue();
  queue.enter("owner", "dropped", megabyte, () => expect.unreachable())?.end();
  const unused = queue.enter("owner", "throttled", megabyte, () => {});
  write("owner", "a", megabyte);
  expect([commit(megabyte), unused?.isGranted]).toEqual(["", true]);
  expect([commit(0), queue.size]).toEqual(["a", 0]);
});
