// Compares conditional writes with plain ones, in Pyralog and in NATS JetStream. Each of 64 clients has
// its own connection and 100 keys, and awaits a write of 100 bytes before it sends the next.

import { once } from "node:events";
import { connect } from "node:net";
import { elementAt } from "../../src/base/arrays.ts";
import { Client } from "../../src/client/client.ts";
import { startCpuMeter } from "../harness/cpu.ts";
import type { Options } from "../harness/options.ts";
import { compare, type Side, warmUpJit } from "../harness/rounds.ts";
import { type JetStreamReply, NatsClient } from "../load/nats_client.ts";
import type { System } from "../systems/system.ts";
import { startSystem } from "../systems/systems.ts";
import { startNodes } from "./http.ts";

const clientCount = 64;
const keysPerClient = 100;
const value = "x".repeat(100);

/** Writes to the key, if it has `version`, and returns the next version. Null makes a plain write. */
type Write = (key: string, version: string | null) => Promise<string>;

interface Target {
  readonly name: string;
  readonly system: System;
  readonly writes: readonly Write[];
  /** The version of a key without records. */
  firstVersionOf(key: string): Promise<string>;
}

export async function benchConditional(options: Options): Promise<void> {
  for (const workload of options.workloads) {
    await using cleanup = new AsyncDisposableStack();
    const targets = [await startOwn(workload, options, cleanup)];
    for (const name of options.systems) {
      const system = cleanup.adopt(await startSystem(name, options), (each) => each.stop());
      targets.push(await connectNats(name, system, cleanup));
    }
    const sides: Side[] = [];
    for (const target of targets)
      sides.push(await sideOf(target, true, options), await sideOf(target, false, options));
    await warmUpJit(sides.slice(0, 2), options, options.quick ? 1 : 8);
    await compare(sides, options, workload);
  }
}

async function sideOf(target: Target, isConditional: boolean, options: Options): Promise<Side> {
  const name = isConditional ? target.name : `${target.name}-plain`;
  const keyOf = (client: number, nth: number) =>
    `${isConditional ? "c" : "p"}${client}-${nth % keysPerClient}`;
  const versions = new Map<string, string>();
  if (isConditional)
    for (let nth = 0; nth < keysPerClient; nth += 1)
      await Promise.all(
        target.writes.map(async (_, client) =>
          versions.set(keyOf(client, nth), await target.firstVersionOf(keyOf(client, nth))),
        ),
      );
  return {
    name,
    async measure() {
      const meter = startCpuMeter(target.system);
      const startMs = performance.now();
      const endMs = startMs + (options.quick ? 500 : 1500);
      let count = 0;
      const loops = target.writes.map(async (write, client) => {
        for (let nth = 0; performance.now() < endMs; nth += 1, count += 1) {
          const key = keyOf(client, nth);
          const version = await write(key, versions.get(key) ?? null);
          if (isConditional) versions.set(key, version);
        }
      });
      await Promise.all(loops);
      const ms = performance.now() - startMs;
      const cpu = meter();
      return {
        records_per_s: (1000 * count) / ms,
        cpu_us_per_record: (1e6 * cpu.seconds) / count,
        jit_share: cpu.jitShare,
      };
    },
  };
}

async function startOwn(
  workload: string,
  options: Options,
  cleanup: AsyncDisposableStack,
): Promise<Target> {
  const { system, ports } = cleanup.use(await startNodes("pyralog", options, false));
  const open = () => cleanup.use(new Client({ bootstrap: [system.address] }));
  const admin = open();
  const ledger = admin.topic("ledger");
  await ledger.declare({ partitions: 1, orderBy: "key" });
  const { leader } = elementAt((await admin.admin.topic("ledger")).partitions, 0);
  const viaClient = (): Write => {
    const topic = open().topic("ledger");
    return async (key, ifVersion) =>
      (await topic.send(value, ifVersion === null ? { key } : { key, ifVersion })).version ?? "";
  };
  const writes = await Promise.all(
    Array.from({ length: clientCount }, async () =>
      workload === "http" ? viaHttp(elementAt(ports, leader - 1).http, cleanup) : viaClient(),
    ),
  );
  return {
    name: "pyralog",
    system,
    writes,
    firstVersionOf: async (key) => (await ledger.read({ key })).version,
  };
}

/** `fetch` would take more CPU than the node. A response of this size arrives in one piece. */
async function viaHttp(port: number, cleanup: AsyncDisposableStack): Promise<Write> {
  const socket = connect({ host: "127.0.0.1", port, noDelay: true });
  cleanup.defer(() => void socket.destroy());
  await once(socket, "connect");
  let onResponse: (text: string) => void;
  socket.on("data", (chunk: Buffer) => onResponse(chunk.toString("latin1")));
  return async (key, version) => {
    const body = `{"key":"${key}","value":"${value}"}`;
    const path = `/v1/topics/ledger/records${version === null ? "" : `?ifVersion=${version}`}`;
    const head = `host: 127.0.0.1\r\ncontent-type: application/json\r\ncontent-length: ${body.length}`;
    socket.write(`POST ${path} HTTP/1.1\r\n${head}\r\n\r\n${body}`);
    const response = await new Promise<string>((resolve) => (onResponse = resolve));
    if (!response.startsWith("HTTP/1.1 200") || !response.endsWith("}")) throw new Error(response);
    return response.slice(response.lastIndexOf(':"') + 2, -2);
  };
}

async function connectNats(
  name: string,
  system: System,
  cleanup: AsyncDisposableStack,
): Promise<Target> {
  const open = async (address: string) => cleanup.use(await NatsClient.connect(address));
  const admin = await open(system.address);
  const leader = await admin.createStream("ledger", system.replicationFactor ?? 1, {
    subjects: ["ledger.*"],
  });
  const { address } = elementAt(system.members, leader - 1);
  const clients = await Promise.all(Array.from({ length: clientCount }, () => open(address)));
  const writes = clients.map(
    (client): Write =>
      async (key, version) => {
        const headers =
          version === null ? undefined : { "Nats-Expected-Last-Subject-Sequence": version };
        const text = await client.request(`ledger.${key}`, value, headers);
        const { seq }: JetStreamReply = JSON.parse(text || "{}");
        if (!seq) throw new Error(`NATS did not store a message: ${text || "no leader"}`);
        return `${seq}`;
      },
  );
  return { name, system, writes, firstVersionOf: async () => "0" };
}
