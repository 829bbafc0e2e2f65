// The first start on a machine without Python, with a local index in place of PyPI.

import { afterAll, expect, test } from "bun:test";
import { existsSync, readFileSync, statSync } from "node:fs";
import { join } from "node:path";
import { zipSync } from "fflate";
import {
  Child,
  freePorts,
  output,
  removeScratchDir,
  scratchDir,
  waitUntil,
} from "../harness/process/child.ts";
import { root } from "../harness/tools/tools.ts";
import { bareMachine, serveIndex } from "./bare_machine.ts";
import { copySources } from "./checkout.ts";

const folder = scratchDir("first-start");
afterAll(() => removeScratchDir(folder), 120_000);

test("release: a wheel is unpacked only if it has a pinned hash", async () => {
  const wheel = zipSync({ "ziglang/zig": Buffer.from("compiler") });
  const cpu = process.arch === "x64" ? "x86_64" : "aarch64";
  using server = serveIndex({
    [`ziglang-1.0.0-py3-none-macosx_12_0_${cpu}.whl`]: new Blob(["another system"]),
    [`ziglang-1.0.01-py3-none-manylinux2014_${cpu}.whl`]: new Blob(["another version"]),
    [`ziglang-1.0.0-py3-none-manylinux2014_${cpu}.whl`]: new Blob([wheel]),
  });
  const requirements = join(folder, "zig.txt");
  const target = join(folder, "unpacked");
  const install = async (hash: string): Promise<string> => {
    await Bun.write(requirements, `ziglang==1.0.0 --hash=sha256:${hash}`);
    const command = [process.execPath, "release/build/wheel.ts", requirements, target];
    return output(command, { cwd: root, env: { PIP_INDEX_URL: server.index } }).catch(String);
  };
  const rejection = await install("0".repeat(64));
  expect(rejection).toContain("which is not in");
  expect(rejection).not.toContain("secret");
  expect(existsSync(target)).toBe(false);
  expect(await install(Bun.CryptoHasher.hash("sha256", wheel, "hex"))).toBe("");
  expect(statSync(join(target, "ziglang/zig")).mode & 0o100).toBe(0o100);
});

test("[long] release: the README's start command needs only Node", async () => {
  using machine = bareMachine(join(folder, "programs"));
  const clone = join(folder, "a clone");
  copySources(clone);
  const [kafka, http] = freePorts(2);
  const command = /^npx .* start$/m.exec(readFileSync(join(root, "README.md"), "utf8"))?.[0] ?? "";
  const child = new Child({
    command: [join(machine.env.PATH, "npx"), ...command.split(" ").slice(1)],
    logPath: join(folder, "start.log"),
    cwd: clone,
    env: {
      ...machine.env,
      PYRALOG_SERVER_BIND_ADDR: `127.0.0.1:${kafka}`,
      PYRALOG_SERVER_HTTP_ADDR: `127.0.0.1:${http}`,
    },
  });
  try {
    // The README says to wait for this word, so no step of the build may print it.
    await waitUntil(
      "it prints ready",
      child,
      900_000,
      () => /ready/.test(child.log()) || undefined,
    );
    expect(child.log()).toMatch(/zig .*: installed in.*library: built in/s);
    expect((await fetch(`http://localhost:${http}/readyz`)).status).toBe(200);
  } finally {
    await child.stop();
  }
  await waitUntil(
    "the node stops",
    undefined,
    60_000,
    () => /"stopped"/.test(child.log()) || undefined,
  );
}, 1_000_000);
