import { expect, test } from "bun:test";

/**
 * Runs `body` in a process with a watched listener, and returns its output. `open` connects from one
 * fixed port, and `held` counts the slots that the table holds and has taken in all.
 */
function run(body: string): string {
  const script = `
    import { once } from "node:events";
    import { connect } from "node:net";
    import { freePorts } from "../../../test/harness/process/child.ts";
    import { until } from "../../../test/harness/until.ts";
    import { SocketTable } from "./socket_table.ts";
    const [port, localPort] = freePorts(2);
    let [openCount, readBytes] = [0, 0];
    const socket = {
      open: () => void (openCount += 1),
      close: () => void (openCount -= 1),
      data: (_, chunk) => void (readBytes += chunk.length),
    };
    for (const hostname of ["127.0.0.1", "127.0.0.2"]) Bun.listen({ hostname, port, socket });
    const slots = new Map();
    const held = { get now() { return slots.size; }, total: 0 };
    const connectionTable = {
      admit: (entry, owner) => void (slots.set(entry, owner), (held.total += 1)),
      remove: (entry) => void slots.delete(entry),
      restartLoginDeadline() {},
    };
    const table = new SocketTable({ connectionTable, countRejection() {} });
    const scan = () => { for (table.scanSoon(); table.tick(0); ); };
    table.watch(port, { requiresLogin: true, connectionBytes: 0 });
    const identify = (login) => table.identify(port, { address: "127.0.0.1", port: localPort }, login);
    async function open(host) {
      const count = openCount;
      const client = connect({ host, port, localAddress: "127.0.0.1", localPort });
      await once(client, "connect");
      await until("it is accepted", () => openCount > count);
      return client.on("error", () => {});
    }
    async function reopen(client) {
      client.resetAndDestroy();
      await until("it is closed", () => openCount === 0);
      return open("127.0.0.1");
    }
    ${body}
    process.exit(0);`;
  const command = [process.execPath, "-e", script];
  const { stdout, stderr } = Bun.spawnSync(command, { cwd: import.meta.dir, timeout: 30_000 });
  return stdout.toString() + stderr.toString();
}

test("server: a connection inherits nothing from an earlier one with its port and descriptor [Linux: /proc]", () => {
  const output = run(`
    let client = await open("127.0.0.1");
    scan();
    client = await reopen(client);
    scan();
    console.log(held.now, held.total);
    identify({ owner: "User:a", identity: null });
    await reopen(client);
    console.log(identify(null).owner);`);
  expect(output).toBe("1 2\nnull\n");
});

test("server: connections from one port to several local addresses do not share a slot [Linux: /proc]", () => {
  const output = run(`
    await open("127.0.0.1");
    await open("127.0.0.2");
    scan();
    await until("both are closed", () => openCount === 0);`);
  expect(output).toBe("");
});

test("server: a Kafka connection is not taken for one of an HTTP listener with the same port [Linux: /proc]", () => {
  const output = run(`
    table.watch(port, { otherHosts: ["127.0.0.2"], requiresLogin: true, connectionBytes: 0 });
    await open("127.0.0.2");
    scan();
    console.log(held.total);
    await open("127.0.0.1");
    scan();
    console.log(held.total, openCount);`);
  expect(output).toBe("0\n1 2\n");
});

test("server: without logins, a mutual TLS connection gets an owner only once it is trusted [Linux: /proc]", () => {
  const output = run(`
    table.watch(port, { requiresLogin: false, requiresCertificate: true, connectionBytes: 0 });
    await open("127.0.0.1");
    scan();
    console.log(...slots.values());
    identify(null);
    console.log(...slots.values());`);
  expect(output).toBe("null\n127.0.0.1\n");
});
