// Measures the records per second and the CPU per record of the HTTP and gRPC APIs, beside a server that
// stores nothing. The clients of a cluster use all of its nodes.

import { join } from "node:path";
import { elementAt } from "../../src/base/arrays.ts";
import { freePort, waitUntil } from "../../test/harness/process/child.ts";
import { treeCpuSeconds } from "../../test/harness/process/proc.ts";
import { startCpuMeter } from "../harness/cpu.ts";
import type { Options } from "../harness/options.ts";
import { compare, type Side, warmUpJit } from "../harness/rounds.ts";
import { eventOf, type Load, loads, login, runLoad, storedCount, topic } from "../http/loads.ts";
import { startServer } from "../systems/system.ts";
import { prepareSystem, startSystem, type SystemName } from "../systems/systems.ts";

const writtenPartitions = 6;

interface Target extends AsyncDisposable {
  readonly name: string;
  /** By node. */
  readonly ports: readonly { readonly http: number; readonly grpc: number }[];
  readonly system: Parameters<typeof startCpuMeter>[0];
}

export async function startNodes(name: SystemName, options: Options, hasLogin: boolean) {
  const ports = Array.from({ length: options.nodes }, () => ({
    http: freePort(),
    grpc: freePort(),
  }));
  const listeners = (id: number) => [
    `server.http_addr=127.0.0.1:${elementAt(ports, id - 1).http}`,
    `server.grpc_addr=127.0.0.1:${elementAt(ports, id - 1).grpc}`,
  ];
  const settings = [
    ...listeners(1),
    ...(hasLogin
      ? [
          'security.authentication=["SCRAM-SHA-256"]',
          `security.super_users=User:${login.user}`,
          `security.bootstrap_password=${login.password}`,
        ]
      : []),
    ...options.settings,
  ];
  // The usual probe uses the Kafka port, without a login.
  const ready = () => respond(elementAt(ports, 0).http, "/readyz");
  const system = await (options.nodes === 1
    ? startServer({ ...prepareSystem(name, { ...options, settings }), ready }, 30_000)
    : startSystem(name, { ...options, settings, memberSettings: ({ id }) => listeners(id) }));
  return { name, ports, system, [Symbol.asyncDispose]: () => system.stop() };
}

async function startFloor(): Promise<Target> {
  const ports = { http: freePort(), grpc: freePort() };
  const script = join(import.meta.dir, "../http/floor.ts");
  const child = Bun.spawn([process.execPath, script, String(ports.http), String(ports.grpc)]);
  await waitUntil("the floor", undefined, 30_000, () =>
    respond(ports.http, `/v1/topics/${topic}/records`),
  );
  const system = { members: [child], cpuSeconds: () => treeCpuSeconds(child.pid) };
  return { name: "floor", ports: [ports], system, [Symbol.asyncDispose]: async () => child.kill() };
}

function respond(port: number, path: string): Promise<true | undefined> {
  return fetch(`http://127.0.0.1:${port}${path}`).then(
    ({ ok }) => ok || undefined,
    () => undefined,
  );
}

/** A new topic for each round keeps the disk from filling. */
async function replaceTopic(port: number, { kind }: Load): Promise<void> {
  const send = (method: string, path: string, body?: object) =>
    fetch(`http://127.0.0.1:${port}/v1/topics${path}`, {
      method,
      headers: {
        authorization: `Basic ${btoa(`${login.user}:${login.password}`)}`,
        "content-type": "application/json",
      },
      body: body === undefined ? null : JSON.stringify(body),
    });
  await send("DELETE", `/${topic}`);
  await send("POST", "", { name: topic, partitions: kind === "read" ? 1 : writtenPartitions });
  for (let at = 0; kind === "read" && at < storedCount; at += 100) {
    const records = Array.from({ length: 100 }, (_, i) => eventOf(at + i));
    if (!(await send("POST", `/${topic}/records`, { records })).ok)
      throw new Error("a write failed");
  }
}

function sideOf({ name, ports, system }: Target, load: Load, options: Options): Side {
  return {
    name,
    prepare: async () =>
      name === "floor" ? undefined : replaceTopic(elementAt(ports, 0).http, load),
    async measure() {
      const meter = startCpuMeter(system);
      const used = ports.map(({ grpc, http }) => (load.kind === "grpc" ? grpc : http));
      const { records, seconds } = await runLoad(load, used, options.quick ? 0.2 : 1);
      const cpu = meter();
      return {
        records_per_s: records / seconds,
        cpu_us_per_record: (1e6 * cpu.seconds) / records,
        jit_share: cpu.jitShare,
      };
    },
  };
}

export async function benchHttp(options: Options): Promise<void> {
  const isAlone = options.nodes === 1;
  const selected = Object.entries(loads).filter(
    ([name, { hasLogin }]) => options.workloads.includes(name) && (isAlone || hasLogin !== true),
  );
  for (const [hasLogin, group] of Map.groupBy(selected, ([, load]) => load.hasLogin === true)) {
    await using started = new AsyncDisposableStack();
    const nodes: Target[] = [];
    for (const name of ["pyralog" as const, ...options.systems])
      nodes.push(started.use(await startNodes(name, options, hasLogin)));
    const floor = started.use(await startFloor());
    for (const [workload, load] of group) {
      const targets = load.hasFloor === true && isAlone ? [...nodes, floor] : nodes;
      const sides = targets.map((target) => sideOf(target, load, options));
      await warmUpJit(sides, options, 10);
      await compare(sides, options, workload);
    }
  }
}
