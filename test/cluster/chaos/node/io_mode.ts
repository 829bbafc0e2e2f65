// Selects how a node writes its log.

import type { IoMode } from "../../../../src/storage/storage.ts";
import type { ServerOptions } from "../../../harness/servers/server.ts";

/** `mixed` is no setting. It makes each commit group direct or buffered at random, within one file. */
export function withIo(io: IoMode, node: ServerOptions["node"]): ServerOptions {
  if (io === "mixed") return { node: { ...node }, env: { PYRALOG_TEST_MIXED_IO: "1" } };
  return { node: { ...node, "storage.io": io } };
}
