// Compares Pyralog with consensus per record: etcd, where each Put of 100 bytes is a Raft entry that two
// of three nodes sync.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { output } from "../../test/harness/process/child.ts";
import { needTool } from "../../test/harness/tools/tools.ts";
import type { Options } from "../harness/options.ts";
import type { Side } from "../harness/rounds.ts";
import type { Server } from "../harness/servers.ts";
import { etcdLeader, etcdStatus } from "../systems/etcd.ts";
import type { System } from "../systems/system.ts";
import { startSystem } from "../systems/systems.ts";
import { saturate } from "./saturation.ts";

/** Enough concurrent Puts for etcd to share each fsync among many. */
const [connections, streams] = [4, 128];

/** A gRPC frame with a PutRequest: field 1 is the key and field 2 the value. */
function putFrame(): Uint8Array {
  const message = [0x0a, 1, 0x6b, 0x12, 100, ...Buffer.alloc(100, "x")];
  return Uint8Array.of(0, 0, 0, 0, message.length, ...message);
}

function etcdSide(system: System, count: number): Side {
  const body = join(system.folder, "put");
  writeFileSync(body, putFrame());
  return {
    name: "etcd",
    async measure() {
      const { address } = await etcdLeader(system);
      const before = await etcdStatus(address);
      const text = await output([
        needTool("h2load", "nghttp2-client"),
        ...[`-c${connections}`, `-m${streams}`, `-n${count}`, "-d", body],
        ...["-H", "content-type: application/grpc", "-H", "te: trailers"],
        `http://${address}/etcdserverpb.KV/Put`,
      ]);
      // gRPC errors also have HTTP status 200, so only the revision shows what was written.
      const written = (await etcdStatus(address)).revision - before.revision;
      if (written !== count) throw new Error(`etcd applied ${written} of ${count} puts:\n${text}`);
      return { records_per_s: Number(/, ([0-9.]+) req\/s/.exec(text)?.[1]) };
    },
  };
}

export async function benchEtcd(servers: readonly Server[], options: Options): Promise<void> {
  const system = await startSystem("etcd", options);
  try {
    const others = [etcdSide(system, options.quick ? 2000 : 20_000)];
    for (const workload of options.workloads)
      await saturate(servers, options, workload, { others });
  } finally {
    await system.stop();
  }
}
