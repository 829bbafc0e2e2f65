// Finds a path from which the embedded native library can be loaded. The dynamic linker identifies
// libraries by inode, so all threads must load the same path to share the engine's state. The main
// thread resolves it once and passes it to the workers.
//
// Bun extracts the library to the temporary directory, which may be read-only, missing or mounted
// noexec. The fallbacks are anonymous memory (memfd) and then the data directory.

import { dlopen } from "bun:ffi";
import {
  existsSync,
  mkdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
  writeSync,
} from "node:fs";
import { extname, join, resolve } from "node:path";
import embedded from "#native" with { type: "file" };
import { symbols } from "./abi.gen.ts";

export type Resolved =
  | { readonly kind: "found"; readonly path: string }
  /** One line per location tried, with its error. */
  | { readonly kind: "failed"; readonly tried: readonly string[] };

/** Dependencies that tests replace. */
export interface Loader {
  /** PYRALOG_NATIVE_LIB: for development and support. Nothing else is tried when it is set. */
  readonly override: string | undefined;
  readonly embedded: string;
  /** Loads the library or throws the linker's error. */
  readonly open: (path: string) => void;
}

/** Binds only one symbol. `library()` checks ABI compatibility later. */
function open(path: string): void {
  dlopen(path, { pyralog_abi_hash: symbols.pyralog_abi_hash });
}

const defaultLoader: Loader = { override: process.env["PYRALOG_NATIVE_LIB"], embedded, open };

/** glibc, then musl. */
export const libcNames = ["libc.so.6", "libc.musl-x86_64.so.1", "libc.musl-aarch64.so.1"];
const closeOnExec = 1;

function memfdCreate(): number {
  const name = Buffer.from("libpyralog\0");
  const signature = { memfd_create: { args: ["buffer", "u32"], returns: "i32" } } as const;
  const failures: string[] = [];
  for (const libc of libcNames) {
    try {
      return dlopen(libc, signature).symbols.memfd_create(name, closeOnExec);
    } catch (error) {
      failures.push(messageOf(error));
    }
  }
  throw new Error(failures.join("; "));
}

/** The descriptor stays open, so the path is valid until the process exits. */
function copyToMemory(path: string): string {
  const fd = memfdCreate();
  if (fd < 0) throw new Error("memfd_create failed");
  const bytes = readFileSync(path);
  for (let at = 0; at < bytes.length;) at += writeSync(fd, bytes, at);
  return `/proc/self/fd/${fd}`;
}

/**
 * Names the file by its hash and renames it into place, so other processes never see part of it.
 */
function copyToDirectory(path: string, dataDir: string): string {
  const bytes = readFileSync(path);
  const hash = new Bun.CryptoHasher("sha256").update(bytes).digest("hex").slice(0, 16);
  // Under Wine, Bun cannot delete a tree that has a folder with a dot in its name.
  const directory = resolve(dataDir, "pyralog-native");
  mkdirSync(directory, { recursive: true, mode: 0o700 });
  const target = join(directory, `${hash}${extname(path)}`);
  // Windows cannot replace a library that another process has loaded.
  if (existsSync(target) && readFileSync(target).equals(bytes)) return target;
  const temporary = `${target}.${process.pid}`;
  try {
    writeFileSync(temporary, bytes, { mode: 0o700 });
    renameSync(temporary, target);
  } finally {
    rmSync(temporary, { force: true });
  }
  return target;
}

function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}

export function resolveLibrary(dataDir: string, loader: Loader = defaultLoader): Resolved {
  const tried: string[] = [];
  const attempt = (location: string, extract: () => string): Resolved | null => {
    try {
      const path = extract();
      loader.open(path);
      return { kind: "found", path };
    } catch (error) {
      tried.push(`${location}: ${messageOf(error)}`);
      return null;
    }
  };
  if (loader.override !== undefined && loader.override !== "") {
    const path = resolve(loader.override);
    return attempt("PYRALOG_NATIVE_LIB", () => path) ?? { kind: "failed", tried };
  }
  const inMemory = process.platform === "linux";
  return (
    attempt("the temporary directory", () => loader.embedded) ??
    (inMemory ? attempt("anonymous memory", () => copyToMemory(loader.embedded)) : null) ??
    attempt(`${dataDir}/pyralog-native`, () => copyToDirectory(loader.embedded, dataDir)) ?? {
      kind: "failed",
      tried,
    }
  );
}
