// Runs nginx with the configuration of one of the guides.

import { ok } from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { Child, freePort, scratchDir } from "../process/child.ts";
import { needTool, root } from "../tools/tools.ts";
import { until } from "../until.ts";

export const needNginx = (): string => needTool("nginx", "nginx-light");

const guides = { api: "docs/clients/http_setup.md", links: "docs/clients/browsers.md" };

/** `upstreams` are the HOST:PORT of three nodes. */
export async function startNginx(
  upstreams: readonly string[],
  logFolder?: string,
  guide: keyof typeof guides = "api",
) {
  const folder = scratchDir("nginx");
  const address = `127.0.0.1:${freePort()}`;
  const page = readFileSync(join(root, guides[guide]), "utf8");
  const site = /```nginx\n([^`]+)```/
    .exec(page)?.[1]
    ?.replace(/node(\d):8080/g, (_, id) => `${upstreams[Number(id) - 1]}`)
    .replaceAll("/var/log/nginx", folder)
    .replace("listen 80;", `listen ${address};`);
  ok(site !== undefined, "the guide has no nginx configuration");
  const paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(
    (each) => `${each}_temp_path ${each};`,
  );
  writeFileSync(
    join(folder, "nginx.conf"),
    `daemon off; master_process off; pid nginx.pid; error_log stderr; events {}
    http { access_log ${guide === "api" ? "off" : "access.log"}; ${paths.join(" ")} ${site} }`,
  );
  const child = new Child({
    command: [needNginx(), "-e", "stderr", "-p", folder, "-c", "nginx.conf"],
    logPath: join(logFolder ?? folder, "nginx.log"),
  });
  const url = `http://${address}`;
  await until("nginx forwards requests", async () => {
    ok(child.running, child.log());
    const [path, status] = guide === "api" ? ["/healthz", 200] : ["/links/records", 401];
    return (await fetch(url + path).catch(() => null))?.status === status;
  });
  /** All that nginx has logged. */
  const logs = (): string =>
    Array.from(new Bun.Glob("*.log").scanSync({ cwd: folder, absolute: true }), (path) =>
      readFileSync(path, "utf8"),
    ).join("");
  return { url, logs, [Symbol.asyncDispose]: async () => void (await child.stop()) };
}
