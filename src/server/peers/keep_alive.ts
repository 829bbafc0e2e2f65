// How a connection between nodes is found dead. A host that has lost its power says nothing when it
// goes, and nothing of its old connections when it is back.

import type { Socket } from "bun";
import { peerIdleMsMax, peerSilentMsMax } from "../../base/limits.ts";
import { limitSilence } from "../../storage/storage.ts";
import { descriptorOf } from "../kafka/descriptor.ts";

/** Closes it when the other host leaves bytes, or the question after an idle time, without an answer. */
export function keepAlive<T>(socket: Socket<T>): void {
  socket.setKeepAlive(true, peerIdleMsMax);
  limitSilence(descriptorOf(socket), peerSilentMsMax);
}
