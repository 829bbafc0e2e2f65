// Compares Pyralog with consensus per record: etcd, where each Put is a Raft entry. Both sync
// 100-byte values on two of three nodes. Pyralog runs with and without client batching, because
// batching accounts for most of the difference.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { output } from "../../test/harness/process/child.ts";
import { needTool } from "../../test/harness/tools/tools.ts";
import type { Options } from "../harness/options.ts";
import { compare, type Side, warmUp } from "../harness/rounds.ts";
import { replaceTopic, type Server, withServers } from "../harness/servers.ts";
import { workloadOf } from "../harness/workloads.ts";
import { etcdLeader, etcdStatus } from "../systems/etcd.ts";
import { produceSide } from "./produce.ts";

/** Enough concurrent Puts for etcd to share each fsync among many. */
const [connections, streams] = [4, 128];

/** A gRPC frame with a PutRequest: field 1 is the key and field 2 the value. */
function putFrame(): Uint8Array {
  const message = [0x0a, 1, 0x6b, 0x12, 100, ...Buffer.alloc(100, "x")];
  return Uint8Array.of(0, 0, 0, 0, message.length, ...message);
}

function etcdSide({ name, system }: Server, count: number): Side {
  const body = join(system.folder, "put");
  writeFileSync(body, putFrame());
  return {
    name,
    async measure() {
      const { address } = await etcdLeader(system);
      const [before, startCpu] = [await etcdStatus(address), system.cpuSeconds()];
      const text = await output([
        needTool("h2load", "nghttp2-client"),
        ...[`-c${connections}`, `-m${streams}`, `-n${count}`, "-d", body],
        ...["-H", "content-type: application/grpc", "-H", "te: trailers"],
        `http://${address}/etcdserverpb.KV/Put`,
      ]);
      // gRPC errors also have HTTP status 200, so only the revision shows what was written.
      const written = (await etcdStatus(address)).revision - before.revision;
      if (written !== count) throw new Error(`etcd applied ${written} of ${count} puts:\n${text}`);
      return {
        records_per_s: Number(/, ([0-9.]+) req\/s/.exec(text)?.[1]),
        cpu_s_per_gb: (system.cpuSeconds() - startCpu) / ((count * 100) / 1e9),
      };
    },
  };
}

export async function benchConsensus(options: Options): Promise<void> {
  await withServers(options, async ({ system }, others) => {
    const sideOf = async (name: string, topic: string) => {
      const workload = workloadOf(topic, options);
      await replaceTopic(system, topic, workload.partitions, undefined);
      return produceSide({ name, system }, topic, workload);
    };
    const sides = [
      await sideOf("pyralog", "large-batches"),
      await sideOf("single-record", "single-record"),
      ...others.map((server) => etcdSide(server, options.quick ? 2000 : 20_000)),
    ];
    await warmUp(sides, options.quick ? 1 : 4);
    await compare(sides, options, {
      etcd: others[0]?.system.version,
      putsInFlight: connections * streams,
    });
  });
}
