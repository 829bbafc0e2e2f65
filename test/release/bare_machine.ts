// The environment of a machine that has Node and nothing else to build with. A local index replaces PyPI.

import { mkdirSync, readdirSync, symlinkSync } from "node:fs";
import { basename, join } from "node:path";
import { zigVersion } from "../../release/build/toolchain.ts";
import { cached, needLatestNpm, needTool, root, run } from "../harness/tools/tools.ts";

/** Serves wheels by file name, as a simple index (PEP 503) that needs a login. */
export function serveIndex(wheels: Readonly<Record<string, Blob>>) {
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

/** Creates the folder `PATH` with Node, the latest npm, a shell and the `others`. */
export function bareMachine(PATH: string, ...others: string[]) {
  const wheels = cached(`zig-wheel-${zigVersion}`, (scratch) => {
    const pip = [needTool("python3", "python3-pip"), "-m", "pip", "download", "--no-deps"];
    run([...pip, "--dest", scratch, "-r", "release/zig.txt"], root);
    return scratch;
  });
  const [wheel = ""] = readdirSync(wheels);
  const server = serveIndex({ [wheel]: Bun.file(join(wheels, wheel)) });
  mkdirSync(PATH);
  for (const program of ["node", "npm", "npx", "sh", ...others])
    symlinkSync(
      Bun.which(program, { PATH: `${needLatestNpm()}:${process.env["PATH"]}` }) ?? "",
      join(PATH, program),
    );
  return Object.assign(server, { env: { PATH, PYRALOG_ZIG: "", PIP_INDEX_URL: server.index } });
}
