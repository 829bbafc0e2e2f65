// Sends Puts of 100 bytes to etcd's leader. Each is a Raft entry that two of three nodes sync.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { output } from "../../test/harness/process/child.ts";
import { needTool } from "../../test/harness/tools/tools.ts";
import { etcdLeader, etcdStatus } from "../systems/etcd.ts";
import type { System } from "../systems/system.ts";

const connections = 4;

/** A gRPC frame with a PutRequest: field 1 is the key and field 2 the value. */
function putFrame(): Uint8Array {
  const message = [0x0a, 1, 0x6b, 0x12, 100, ...Buffer.alloc(100, "x")];
  return Uint8Array.of(0, 0, 0, 0, message.length, ...message);
}

/** Returns the Puts per second. `inFlight` is a multiple of four. */
export async function putAll(system: System, count: number, inFlight: number): Promise<number> {
  const body = join(system.folder, "put");
  writeFileSync(body, putFrame());
  const { address } = await etcdLeader(system);
  const before = await etcdStatus(address);
  const text = await output([
    needTool("h2load", "nghttp2-client"),
    ...[`-c${connections}`, `-m${inFlight / connections}`, `-n${count}`, "-d", body],
    ...["-H", "content-type: application/grpc", "-H", "te: trailers"],
    `http://${address}/etcdserverpb.KV/Put`,
  ]);
  // gRPC errors also have HTTP status 200, so only the revision shows what was written.
  const written = (await etcdStatus(address)).revision - before.revision;
  if (written !== count) throw new Error(`etcd applied ${written} of ${count} puts:\n${text}`);
  return Number(/, ([0-9.]+) req\/s/.exec(text)?.[1]);
}
