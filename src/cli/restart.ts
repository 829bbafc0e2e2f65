// `pyralog cluster restart-check` and `pyralog cluster shutdown`, the steps of a rolling restart.

import type { RestartCheck } from "../api/http/app.ts";
import { apiPoller, callApi, checkNodeId, type ClusterTarget, findHttpAddress } from "./cluster.ts";
import { CommandError, CommandExit } from "./command_error.ts";
import { parseDuration } from "./format.ts";
import { statusPrinter } from "./progress.ts";
import { type Format, printMessage, showOne } from "./terminal.ts";

const pollMs = 500;

export async function restartCheck(
  target: ClusterTarget,
  format: Format,
  node: string,
  { wait }: { readonly wait?: string },
): Promise<void> {
  const path = `/v1/nodes/${checkNodeId(node)}/restart-check`;
  const deadline = performance.now() + (wait === undefined ? 0 : parseDuration(wait));
  const next = "list the nodes: pyralog cluster";
  const request = apiPoller<RestartCheck>(target, path, { deadline, next });
  const print = statusPrinter();
  let check = await request();
  while (!check.safe && performance.now() < deadline) {
    print(`waiting: ${check.reasons.join("; ")}`);
    await Bun.sleep(pollMs);
    check = await request();
  }
  await showOne(format, check, [
    ["safe to restart", check.safe ? "yes" : "no"],
    ...check.warnings.map((warning) => ["warning", warning] as const),
  ]);
  if (!check.safe)
    throw new CommandError(
      CommandExit.failed,
      `node ${node} is not safe to stop: ${check.reasons.join("; ")}`,
      "pyralog health",
    );
}

export async function shutdown(
  target: ClusterTarget,
  node: string,
  { force = false }: { readonly force?: boolean },
): Promise<void> {
  const path = `/v1/nodes/${checkNodeId(node)}/shutdown?force=${force}`;
  await callApi(target, await findHttpAddress(target), path, {
    method: "POST",
    next: "check the nodes: pyralog health · or skip the restart check: --force",
  });
  printMessage(`node ${node} is transferring its leaderships and will then exit`);
}
