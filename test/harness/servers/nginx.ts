// Runs nginx with the configuration of docs/clients/http.md.

import { ok } from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { Child, freePort, scratchDir } from "../process/child.ts";
import { needTool, root } from "../tools/tools.ts";
import { until } from "../until.ts";

export const needNginx = (): string => needTool("nginx", "nginx-light");

/** `upstreams` are the HOST:PORT of three nodes. */
export async function startNginx(upstreams: readonly string[], logFolder?: string) {
  const folder = scratchDir("nginx");
  const address = `127.0.0.1:${freePort()}`;
  const page = readFileSync(join(root, "docs/clients/http.md"), "utf8");
  const site = /```nginx\n([^`]+)```/
    .exec(page)?.[1]
    ?.replace(/node(\d):8080/g, (_, id) => `${upstreams[Number(id) - 1]}`)
    .replace("listen 80;", `listen ${address};`);
  ok(site !== undefined, "the guide has no nginx configuration");
  const paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(
    (each) => `${each}_temp_path ${each};`,
  );
  writeFileSync(
    join(folder, "nginx.conf"),
    `daemon off; master_process off; pid nginx.pid; error_log stderr; events {}
    http { access_log off; ${paths.join(" ")} ${site} }`,
  );
  const child = new Child({
    command: [needNginx(), "-e", "stderr", "-p", folder, "-c", "nginx.conf"],
    logPath: join(logFolder ?? folder, "nginx.log"),
  });
  const url = `http://${address}`;
  await until("nginx forwards requests", async () => {
    ok(child.running, child.log());
    return (await fetch(`${url}/healthz`).catch(() => null))?.ok === true;
  });
  return { url, [Symbol.asyncDispose]: async () => void (await child.stop()) };
}
