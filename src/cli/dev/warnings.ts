// Finds the warnings in a node's log that explain why a client was disconnected or rejected. The client
// itself sees only a closed connection or an error code.

import { closeSync, openSync, readSync, statSync } from "node:fs";

const events = ["request-too-large", "connection-closed", "state-rejected"];
/** A killed node can leave part of a line, so lines are not parsed as JSON. */
const warningPattern = /^\{"level":"warn","time":"[^"]*",(.*),"event":"([^"]*)"\}$/;
/** If the log has grown by more since the last call, the older lines are skipped. */
const readBytesMax = 1024 * 1024;

/** Returns a function that gives the warnings that were added since its last call, one line each. */
export function followWarnings(path: string): () => string[] {
  const sizeOf = (): number => statSync(path, { throwIfNoEntry: false })?.size ?? 0;
  let position = sizeOf();
  return () => {
    const size = sizeOf();
    position = Math.min(size, Math.max(position, size - readBytesMax));
    if (position === size) return [];
    const file = openSync(path, "r");
    const bytes = Buffer.alloc(size - position);
    readSync(file, bytes, 0, bytes.length, position);
    closeSync(file);
    const end = bytes.lastIndexOf("\n") + 1;
    position += end;
    return bytes.toString("utf8", 0, end).split("\n").flatMap(describe);
  };
}

function describe(line: string): string[] {
  const [, fields, event = ""] = warningPattern.exec(line) ?? [];
  return events.includes(event) ? [`${event} {${fields}}`] : [];
}
