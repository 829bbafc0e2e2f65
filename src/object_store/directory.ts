// A directory as an object store, with one file per object. All nodes must see the same directory. It
// is never created here, so that a missing mount is an error and not an empty bucket.

import { type FileHandle, mkdir, open, readdir, rename, rm, rmdir, stat } from "node:fs/promises";
import { dirname, join, resolve } from "node:path";
import { canSyncDirectory, flushDrive } from "../platform/platform.ts";
import { type ObjectEntry, type ObjectStore, StoreError } from "./contract.ts";

const temporarySuffix = ".tmp";
/** A listing removes older temporary files, which a crash has left behind. */
const temporaryMsMax = 600_000;
/** Each page reads the names in its folders again, so it is larger than S3's. */
const pageObjectsMax = 5000;

export function openDirectory(
  path: string,
  { pageObjects = pageObjectsMax, fullFsync = true } = {},
): ObjectStore {
  const root = resolve(path);

  /** Yields the files below `prefix` whose path from there is above `after`, name by name. */
  async function* walk(
    prefix: string,
    [first = "", ...rest]: readonly string[],
    signal: AbortSignal,
  ): AsyncGenerator<ObjectEntry> {
    const names = (await unlessMissing(readdir(join(root, prefix)))) ?? [];
    for (const name of names.filter((each) => each >= first).sort()) {
      signal.throwIfAborted();
      const key = prefix + name;
      const file = await unlessMissing(stat(join(root, key)));
      if (file === null) continue;
      if (file.isDirectory()) yield* walk(`${key}/`, name === first ? rest : [], signal);
      else if (name === first) continue;
      else if (!key.endsWith(temporarySuffix)) yield { key, size: file.size };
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
          if (fullFsync) flushDrive(file.fd);
        });
        await rename(temporary, target);
      } finally {
        await rm(temporary, { force: true });
      }
      if (!canSyncDirectory) return;
      for (let child = target; child !== root; child = dirname(child))
        await withFile(dirname(child), "r", async (directory) => {
          await directory.sync();
          // One flush covers all folders, because they are on one drive.
          if (fullFsync && dirname(child) === root) flushDrive(directory.fd);
        });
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
    async list(prefix, cursor, signal) {
      await stat(root);
      const objects: ObjectEntry[] = [];
      const after = cursor?.slice(prefix.length).split("/") ?? [];
      for await (const object of walk(prefix, after, signal))
        if (objects.push(object) === pageObjects) return { objects, cursor: object.key };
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
