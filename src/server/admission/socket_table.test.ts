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
    const held = { now: 0, total: 0 };
    const admit = () => ((held.now += 1), (held.total += 1), () => (held.now -= 1));
    const slots = { admit, admitBeforeLogin: admit, isCrowded: () => false };
    const table = new SocketTable({ slots, now: () => 0, countRejection() {} });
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

test("server: a connection inherits nothing from an earlier one with its port and descriptor", () => {
  const output = run(`
    let client = await open("127.0.0.1");
    table.scanNow(0);
    client = await reopen(client);
    table.scanNow(0);
    console.log(held.now, held.total);
    identify({ owner: "User:a", identity: null });
    await reopen(client);
    console.log(identify(null).owner);`);
  expect(output).toBe("1 2\nnull\n");
});

test("server: connections from one port to several local addresses do not share a slot", () => {
  const output = run(`
    await open("127.0.0.1");
    await open("127.0.0.2");
    table.scanNow(0);
    await until("both are closed", () => openCount === 0);`);
  expect(output).toBe("");
});

test("server: a Kafka connection is not taken for one of an HTTP listener with the same port", () => {
  const output = run(`
    table.watch(port, { otherHosts: ["127.0.0.2"], requiresLogin: true, connectionBytes: 0 });
    await open("127.0.0.2");
    table.scanNow(0);
    console.log(held.total);
    await open("127.0.0.1");
    table.scanNow(0);
    console.log(held.total, openCount);`);
  expect(output).toBe("0\n1 2\n");
});

test("server: the start of a mutual TLS connection stays charged as a chain until it ends", () => {
  const output = run(`
    table.watch(port, { requiresLogin: true, requiresCertificate: true, connectionBytes: 24_576 });
    slots.claimChain = (owner, bytes) => {
      console.log(owner, bytes);
      return { resize: () => console.log("released") };
    };
    const client = await open("127.0.0.1");
    const send = async (total) => {
      client.write(Buffer.alloc(total - readBytes));
      await until("it is read", () => readBytes === total);
    };
    await send(50_000);
    identify(null);
    table.scanNow(0);
    await send(60_000);
    identify({ owner: "User:a", identity: null });
    identify(null).close("");`);
  expect(output).toBe("127.0.0.1 50000\nreleased\nUser:a 50000\nreleased\n");
});

test("server: without logins, a mutual TLS connection gets a share only once it is trusted", () => {
  const output = run(`
    table.watch(port, { requiresLogin: false, requiresCertificate: true, connectionBytes: 0 });
    slots.claimHandshake = slots.claimChain = () => ({ resize() {} });
    slots.admitBeforeLogin = () => (console.log("untrusted"), () => console.log("released"));
    slots.admit = (owner) => (console.log("admitted", owner), () => {});
    await open("127.0.0.1");
    table.scanNow(0);
    console.log(identify(null).owner);
    table.scanNow(60_000);
    console.log(identify(null).isClosed);`);
  expect(output).toBe("untrusted\nreleased\nadmitted 127.0.0.1\n127.0.0.1\nfalse\n");
});
