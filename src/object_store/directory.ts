// A directory as an object store, with one file per object. All nodes must see the same directory. It
// is never created here, so that a missing mount is an error and not an empty bucket.

import { type FileHandle, mkdir, open, readdir, rename, rm, rmdir, stat } from "node:fs/promises";
import { dirname, join, resolve } from "node:path";
import { type ObjectEntry, type ObjectStore, StoreError } from "./contract.ts";

const temporarySuffix = ".tmp";
/** A listing removes older temporary files, which a crash has left behind. */
const temporaryMsMax = 600_000;

export function openDirectory(path: string): ObjectStore {
  const root = resolve(path);

  async function collect(prefix: string, objects: ObjectEntry[]): Promise<void> {
    for (const name of (await unlessMissing(readdir(join(root, prefix)))) ?? []) {
      const key = prefix + name;
      const file = await unlessMissing(stat(join(root, key)));
      if (file === null) continue;
      if (file.isDirectory()) await collect(`${key}/`, objects);
      else if (!key.endsWith(temporarySuffix)) objects.push({ key, size: file.size });
      else if (Date.now() - file.mtimeMs > temporaryMsMax)
        await rm(join(root, key), { force: true });
    }
  }

  return {
    async put(key, bytes) {
      await stat(root);
      const target = join(root, key);
      const temporary = `${target}.${crypto.randomUUID()}${temporarySuffix}`;
      await mkdir(dirname(target), { recursive: true, mode: 0o750 });
      try {
        await withFile(temporary, "wx", async (file) => {
          await file.writeFile(bytes);
          await file.sync();
        });
        await rename(temporary, target);
      } finally {
        await rm(temporary, { force: true });
      }
      for (let child = target; child !== root; child = dirname(child))
        await withFile(dirname(child), "r", (directory) => directory.sync());
    },
    async get(key, start, end) {
      const bytes = await unlessMissing(Bun.file(join(root, key)).slice(start, end).bytes());
      if (bytes !== null) return bytes;
      await stat(root);
      throw new StoreError(404, "no such file");
    },
    async delete(key) {
      await rm(join(root, key), { force: true });
      // Removes the folders that are now empty. A concurrent put into one fails and is retried.
      let parent = dirname(join(root, key));
      while (
        parent !== root &&
        (await rmdir(parent).then(
          () => true,
          () => false,
        ))
      )
        parent = dirname(parent);
    },
    async list(prefix) {
      await stat(root);
      const objects: ObjectEntry[] = [];
      await collect(prefix, objects);
      return { objects, cursor: null };
    },
  };
}

async function withFile(
  path: string,
  flags: string,
  use: (file: FileHandle) => Promise<void>,
): Promise<void> {
  await using file = await open(path, flags, 0o640);
  await use(file);
}

async function unlessMissing<T>(request: Promise<T>): Promise<T | null> {
  try {
    return await request;
  } catch (error) {
    if (error instanceof Error && "code" in error && error.code === "ENOENT") return null;
    throw error;
  }
}
