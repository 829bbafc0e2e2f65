// `wheel.ts REQUIREMENTS FOLDER` does what `pip install --require-hashes --target` does, for the one
// package of a requirements file and a machine without pip. It runs as a separate process because a
// process that started before the packages were installed cannot import them.
// Source: PEP 503 for the index, and the Python Packaging User Guide, "Binary distribution format".

import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { unzipSync } from "fflate";
import { SetupError } from "./progress.ts";
import { runMain } from "./toolchain.ts";

/** Long enough for 90 MB at 1 Mbit/s. */
const downloadMsMax = 15 * 60_000;

/** An index that needs a login has it in its URL, which messages must not show. */
async function download(url: URL): Promise<Response> {
  const login = decodeURIComponent(`${url.username}:${url.password}`);
  const headers = login === ":" ? {} : { authorization: `Basic ${btoa(login)}` };
  const address = url.origin + url.pathname + url.search;
  const response = await fetch(address, {
    headers,
    signal: AbortSignal.timeout(downloadMsMax),
  }).catch((error: unknown) => {
    throw new SetupError(`cannot download ${address}: ${String(error)}`);
  });
  if (!response.ok) throw new SetupError(`cannot download ${address}: HTTP ${response.status}`);
  return response;
}

async function findWheel(name: string, version: string): Promise<URL> {
  const index = process.env["PIP_INDEX_URL"] || "https://pypi.org/simple";
  const page = new URL(`${index.replace(/\/$/, "")}/${name}/`);
  const links: URL[] = [];
  const element = (link: HTMLRewriterTypes.Element): void =>
    void links.push(new URL(link.getAttribute("href") ?? "", page));
  await new HTMLRewriter()
    .on("a", { element })
    .transform(await download(page))
    .text();
  const system = process.platform === "darwin" ? "macosx" : "linux";
  const cpu = process.arch === "x64" ? "x86_64" : "(aarch64|arm64)";
  const file = new RegExp(`/${name}-${RegExp.escape(version)}-[^/]*${system}[^/]*_${cpu}\\.whl$`);
  const wheel = links.find(({ pathname }) => file.test(pathname));
  const { origin, username, password } = page;
  if (wheel?.origin === origin) return Object.assign(wheel, { username, password });
  if (wheel !== undefined) return wheel;
  throw new SetupError(`${page.host} has no wheel of ${name} ${version} for this machine`);
}

await runMain(async () => {
  const [path = "", folder = ""] = process.argv.slice(2);
  const requirements = readFileSync(path, "utf8");
  const [, name = "", version = ""] = /^(\w+)==(\S+)/m.exec(requirements) ?? [];
  const wheel = await findWheel(name, version);
  const bytes = await (await download(wheel)).bytes();
  const hash = Bun.CryptoHasher.hash("sha256", bytes, "hex");
  if (!requirements.includes(`--hash=sha256:${hash}`))
    throw new SetupError(
      `${wheel.host}${wheel.pathname} has the hash ${hash}, which is not in ${path}`,
    );
  for (const [file, contents] of Object.entries(unzipSync(bytes))) {
    if (file.endsWith("/")) continue;
    mkdirSync(dirname(join(folder, file)), { recursive: true });
    writeFileSync(join(folder, file), contents, { mode: file.endsWith("/zig") ? 0o755 : 0o644 });
  }
  return 0;
});
