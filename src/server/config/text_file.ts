// Reads the configuration and the files that it names.

import { readFileSync } from "node:fs";
import { decodeText } from "../../text/decode.ts";

export function readTextFile(path: string): string {
  return decodeText(readFileSync(path), "the file");
}
