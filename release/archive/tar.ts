// Archives that depend on their contents alone: the order, owner, mode and time of files are given,
// and the compression is Bun's, whose version is pinned.

import { readFileSync, rmSync } from "node:fs";
import { basename, dirname } from "node:path";
import { checked } from "../build/progress.ts";

/** An executable is 1.1 MB smaller than at 9; 12 saves no more. */
const level = 10;

/** Packs `folder` under its own name into `output`, a .tar.gz. */
export async function pack(folder: string, output: string, date: Date): Promise<void> {
  const tar = `${output}.tar`;
  const same = ["--sort=name", "--format=ustar", "--owner=0", "--group=0", "--numeric-owner"];
  const time = `--mtime=@${Math.floor(date.getTime() / 1000)}`;
  const what = [`--directory=${dirname(folder)}`, basename(folder)];
  await checked(["tar", ...same, time, "--mode=u=rwX,go=rX", "-cf", tar, ...what], "packing");
  const bytes = readFileSync(tar);
  rmSync(tar);
  await Bun.write(output, Bun.gzipSync(bytes, { library: "libdeflate", level }));
}
