// Bad sectors for a node that runs on a healthy disk.

import { join } from "node:path";
import { output, scratchDir } from "../process/child.ts";
import { needTool, root } from "../tools/tools.ts";

/** Returns a library for LD_PRELOAD that fails each read which would return the bytes of `pattern`. */
export async function compileBadSectors(pattern: string): Promise<string> {
  const library = join(scratchDir("bad-sectors"), "bad_sectors.so");
  const source = join(root, "test/harness/disks/bad_sectors.c");
  const flags = ["-O2", "-shared", "-fPIC", `-DPATTERN="${pattern}"`];
  await output([needTool("gcc", "gcc libc6-dev"), ...flags, "-o", library, source]);
  return library;
}
