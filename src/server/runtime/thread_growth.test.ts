import { expect, test } from "bun:test";
import { currentThreadPath, threadGrowth } from "./thread_growth.ts";

const bytes = 128e6;

test("thread growth: a thread is charged for its own memory, and not for that of another", async () => {
  const code = `postMessage(Buffer.alloc(${bytes}, 1).length)`;
  const ownPartOf = threadGrowth(currentThreadPath());
  const faults = process.resourceUsage().minorPageFault;
  const worker = new Worker(URL.createObjectURL(new Blob([code])));
  await new Promise((resolve) => (worker.onmessage = resolve));
  // Less than `bytes` where pages are larger.
  const counted = 4096 * (process.resourceUsage().minorPageFault - faults);
  const isLinux = process.platform === "linux";
  expect(ownPartOf(counted) < counted / 2).toBe(isLinux);
  expect(ownPartOf(counted + bytes)).toBeGreaterThan(0.9 * bytes);
  worker.terminate();
  expect(threadGrowth("/missing")(bytes)).toBe(bytes);
});

test("thread growth: a thread is charged for small objects, whose pages a helper touches first", () => {
  // A new process has no free pages that it could reuse.
  const code = `
    import { currentThreadPath, threadGrowth } from "${import.meta.dir}/thread_growth.ts";
    const ownPartOf = threadGrowth(currentThreadPath());
    const before = process.memoryUsage.rss();
    for (let i = 0; i < 2e6; i += 1) globalThis.list = { next: globalThis.list };
    const growth = process.memoryUsage.rss() - before;
    console.write(String(ownPartOf(growth) / growth));`;
  const { stdout } = Bun.spawnSync([process.execPath, "--eval", code]);
  expect(Number(stdout.toString())).toBeGreaterThan(0.7);
});
