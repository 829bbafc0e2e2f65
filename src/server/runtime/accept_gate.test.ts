import { expect, test } from "bun:test";

/** Runs `body` in a process with few descriptors and a watched HTTP listener. Returns its output. */
function run(body: string): string {
  const script = `
    import { closeSync, openSync } from "node:fs";
    import { SocketTable } from "./socket_table.ts";
    import { startFetchThread } from "./accept_gate.ts";
    import { residentBytes } from "./memory_watch.ts";
    const serve = () => Bun.serve({ hostname: "127.0.0.1", port: 0, fetch: () => new Response() });
    const [watched, other] = [serve(), serve()];
    const table = new SocketTable({ connectionTable: { admit() {}, remove() {} } });
    table.watch(watched.port, { requiresLogin: false, connectionBytes: 0 });
    async function withoutDescriptors(use) {
      const files = [];
      try { for (;;) files.push(openSync("/dev/null", "r")); } catch {}
      await use();
      for (const file of files) closeSync(file);
    }
    ${body}
    process.exit(0);`;
  const command = ["sh", "-c", 'ulimit -n 200; exec "$@"', "sh", process.execPath, "-e", script];
  const { stdout, stderr } = Bun.spawnSync(command, { cwd: import.meta.dir, timeout: 30_000 });
  return stdout.toString() + stderr.toString();
}

test("server: without free descriptors, HTTP listeners pause until a scan has ended [Linux: /proc]", () => {
  const output = run(`
    await withoutDescriptors(() => table.tick(0));
    const response = fetch(watched.url).then(() => console.log("accepted"));
    for (let i = 0; i < 20; i += 1) await fetch(other.url, { keepalive: false });
    console.log("scanning");
    while (table.tick(0));
    await response;`);
  expect(output).toBe("scanning\naccepted\n");
});

test("server: a memory sample and the first fetch survive a lack of descriptors", () => {
  const output = run(`
    await startFetchThread();
    const bytes = residentBytes();
    await withoutDescriptors(async () => {
      console.log(residentBytes() === bytes);
      await fetch(other.url).catch(({ code }) => console.log(code));
    });`);
  expect(output).toBe("true\nEMFILE\n");
});

test("server: a lack of descriptors does not count as a rejection by the peer", () => {
  const output = run(`
    const { PeerTransport } = await import("../peers/peers.ts");
    const { promise: failed, resolve } = Promise.withResolvers();
    const peers = PeerTransport.listen({
      self: { node: 1, secrets: ["s"], tls: null },
      channel: "control",
      host: "127.0.0.1",
      port: 0,
      sink: { onDisconnect: (_, reason) => console.log(reason) },
      log: { debug: resolve, info: resolve, warn: resolve, error: resolve },
    });
    await withoutDescriptors(async () => {
      peers.setPeers([{ node: 2, host: "127.0.0.1", port: other.port }]);
      console.log(await failed);
    });`);
  expect(output).toBe("peer-unreachable\n");
});
