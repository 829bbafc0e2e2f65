// The first start on a machine without Python, with a local index in place of PyPI.

import { afterAll, expect, test } from "bun:test";
import { existsSync, mkdirSync, readdirSync, readFileSync, statSync, symlinkSync } from "node:fs";
import { basename, join } from "node:path";
import { zipSync } from "fflate";
import {
  Child,
  freePorts,
  output,
  removeScratchDir,
  scratchDir,
  waitUntil,
} from "../harness/process/child.ts";
import { cached, needTool, root, run } from "../harness/tools/tools.ts";
import { copySources } from "./checkout.ts";

const folder = scratchDir("first-start");
afterAll(() => removeScratchDir(folder), 120_000);

/** Serves wheels by file name, as a simple index (PEP 503) that needs a login. */
function serveIndex(wheels: Readonly<Record<string, Blob>>) {
  const links = Object.keys(wheels).map((name) => `<a href="../../files/${name}#sha256=0">a</a>`);
  const server = Bun.serve({
    hostname: "127.0.0.1",
    port: 0,
    fetch({ url, headers }) {
      if (headers.get("authorization") !== `Basic ${btoa("user:secret")}`)
        return new Response(null, { status: 401 });
      return new Response(
        url.endsWith("/simple/ziglang/") ? links.join("") : wheels[basename(url)],
      );
    },
  });
  return Object.assign(server, { index: `http://user:secret@${server.url.host}/simple` });
}

test("release: a wheel is unpacked only if it has a pinned hash", async () => {
  const wheel = zipSync({ "ziglang/zig": Buffer.from("compiler") });
  const cpu = process.arch === "x64" ? "x86_64" : "aarch64";
  using server = serveIndex({
    [`ziglang-1.0.0-py3-none-macosx_12_0_${cpu}.whl`]: new Blob(["another system"]),
    [`ziglang-1.0.01-py3-none-manylinux2014_${cpu}.whl`]: new Blob(["another version"]),
    [`ziglang-1.0.0-py3-none-manylinux2014_${cpu}.whl`]: new Blob([wheel]),
  });
  const [requirements, target] = [join(folder, "zig.txt"), join(folder, "unpacked")];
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
  const wheels = cached("zig-wheel", (scratch) => {
    const pip = [needTool("python3", "python3-pip"), "-m", "pip", "download", "--no-deps"];
    run([...pip, "--dest", scratch, "-r", "release/zig.txt"], root);
    return scratch;
  });
  const [wheel = ""] = readdirSync(wheels);
  using server = serveIndex({ [wheel]: Bun.file(join(wheels, wheel)) });
  const [clone, PATH] = [join(folder, "a clone"), join(folder, "programs")];
  copySources(clone);
  mkdirSync(PATH);
  for (const program of ["node", "npm", "npx", "sh"])
    symlinkSync(Bun.which(program) ?? "", join(PATH, program));
  const [kafka, http] = freePorts(2);
  const command = /^npx .* start$/m.exec(readFileSync(join(root, "README.md"), "utf8"))?.[0] ?? "";
  const child = new Child({
    command: [join(PATH, "npx"), ...command.split(" ").slice(1)],
    logPath: join(folder, "start.log"),
    cwd: clone,
    env: {
      ...{ PATH, PYRALOG_ZIG: "", PIP_INDEX_URL: server.index },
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
