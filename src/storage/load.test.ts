// Tests each fallback for loading the library, with the real library and dynamic linker. Only the
// linker's failures are injected.

import { afterAll, expect, test } from "bun:test";
import { dlopen } from "bun:ffi";
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import embedded from "#native" with { type: "file" };
import { abiHash, symbols } from "./abi.gen.ts";
import { resolveLibrary, type Loader } from "./load.ts";

const folder = mkdtempSync(join(tmpdir(), "pyralog-load-"));
afterAll(() => rmSync(folder, { recursive: true, force: true }));

function hashOf(path: string): number {
  return dlopen(path, { pyralog_abi_hash: symbols.pyralog_abi_hash }).symbols.pyralog_abi_hash();
}

/** Uses the real linker, except on the paths for which `shouldFail` returns true. */
function loader(shouldFail: (path: string) => boolean, override?: string): Loader {
  return {
    override,
    embedded,
    open: (path) => {
      if (shouldFail(path)) throw new Error("failed to map segment");
      hashOf(path);
    },
  };
}

function resolvedPath(options: Loader): string {
  const resolved = resolveLibrary(folder, options);
  if (resolved.kind === "found") return resolved.path;
  throw new Error(resolved.tried.join("\n"));
}

test("storage: the embedded library is loaded from where Bun extracts it", () => {
  const path = resolvedPath(loader(() => false));
  expect(path).toBe(embedded);
  expect(hashOf(path)).toBe(abiHash);
});

test("storage: without a usable temporary directory the library is loaded from memory [Linux: memfd]", () => {
  const path = resolvedPath(loader((each) => each === embedded));
  expect(path).toStartWith("/proc/self/fd/");
  expect(readFileSync(path).equals(readFileSync(embedded))).toBe(true);
  expect(hashOf(path)).toBe(abiHash);
});

test("storage: if memfd also fails, the library is loaded from the data directory", () => {
  const path = resolvedPath(loader((each) => !each.startsWith(folder)));
  expect(path).toStartWith(join(folder, "pyralog-native"));
  expect(hashOf(path)).toBe(abiHash);
  expect(resolvedPath(loader((each) => !each.startsWith(folder)))).toBe(path);
  expect(readdirSync(join(folder, "pyralog-native"))).toHaveLength(1);
});

test("storage: if every location fails, each is reported with its error [Linux: memfd]", () => {
  const resolved = resolveLibrary(
    "/proc/none",
    loader(() => true),
  );
  if (resolved.kind === "found") throw new Error("expected no library to be found");
  expect(resolved.tried).toHaveLength(3);
  expect(resolved.tried[0]).toBe("the temporary directory: failed to map segment");
  expect(resolved.tried[1]).toBe("anonymous memory: failed to map segment");
  expect(resolved.tried[2]).toStartWith("/proc/none/pyralog-native: ENOENT");
});

test("storage: PYRALOG_NATIVE_LIB is used without any fallback", () => {
  const copy = join(folder, "named.so");
  writeFileSync(copy, readFileSync(embedded));
  expect(resolvedPath(loader(() => false, copy))).toBe(copy);
  const resolved = resolveLibrary(
    folder,
    loader(() => false, join(folder, "absent.so")),
  );
  if (resolved.kind === "found") throw new Error("expected no library to be found");
  expect(resolved.tried).toHaveLength(1);
  expect(resolved.tried[0]).toStartWith("PYRALOG_NATIVE_LIB: ");
});
