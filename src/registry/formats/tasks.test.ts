import { expect, test } from "bun:test";

test("registry: the worker of a small node caches fewer parsed schemas", () => {
  const script = `
    import { heapSize } from "bun:jsc";
    import { limitThread, tasks } from "./tasks.ts";
    limitThread(512e6);
    const initialBytes = heapSize();
    let peakBytes = 0;
    for (let i = 0; i < 8; i += 1) {
      const messages = Array.from({ length: 1200 }, (_, j) => "message M" + i + "_" + j + "{int32 a=1;}");
      const text = 'syntax="proto3";' + messages.join("");
      tasks.encode({ schemaType: "PROTOBUF", text, dependencies: [] }, ["{}"], null);
      Bun.gc(true);
      peakBytes = Math.max(peakBytes, heapSize() - initialBytes);
    }
    console.log(peakBytes / 2 ** 20);`;
  const { stdout } = Bun.spawnSync([process.execPath, "-e", script], { cwd: import.meta.dir });
  expect(Number(stdout.toString())).toBeWithin(1, 13);
});
