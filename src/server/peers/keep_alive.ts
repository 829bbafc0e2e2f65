// Detects dead peer connections. A host that loses power sends neither FIN nor RST.

import type { Socket } from "bun";
import { peerIdleMsMax, peerWriteTimeoutMs } from "../../limits/limits.ts";
import { setUserTimeout } from "../../storage/storage.ts";
import { descriptorOf } from "../runtime/descriptor.ts";

/** Enables TCP keep-alive, and closes the connection if data or probes stay unacknowledged. */
export function keepAlive<T>(socket: Socket<T>): void {
  socket.setKeepAlive(true, peerIdleMsMax);
  setUserTimeout(descriptorOf(socket), peerWriteTimeoutMs);
}
