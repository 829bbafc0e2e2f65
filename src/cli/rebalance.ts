// `pyralog cluster rebalance` and `pyralog topic set-replicas`. The cluster does the work, so
// interrupting either command does not stop it.

import type { RebalanceDescription } from "../api/http/app.ts";
import { apiPoller, callApi, type ClusterTarget, findHttpAddress, keepTrying } from "./cluster.ts";
import { CommandError, CommandExit } from "./command_error.ts";
import { withClient } from "./connect.ts";
import { bytes, parseCount } from "./format.ts";
import { statusPrinter } from "./progress.ts";
import { confirm, type Format, printMessage, show, showOne } from "./terminal.ts";

const path = "/v1/cluster/rebalance";
const pollMs = 250;
/** Planning is spread over many ticks in a large cluster. */
const dryRunTimeoutMs = 300_000;

export async function start(
  target: ClusterTarget,
  format: Format,
  { dryRun = false, wait = true }: { readonly dryRun?: boolean; readonly wait?: boolean },
): Promise<void> {
  const address = await findHttpAddress(target);
  const options = {
    method: "POST",
    isRepeatable: true,
    next: "pyralog health",
    ...(dryRun && { timeoutMs: dryRunTimeoutMs }),
  };
  let rebalance = await callApi<RebalanceDescription>(
    target,
    address,
    `${path}?dryRun=${dryRun}`,
    options,
  );
  if (rebalance.plan !== null) return showPlan(format, rebalance.plan);
  if (!wait) return showStatus(format, rebalance);
  printMessage("rebalancing in the background; to stop it: pyralog cluster rebalance cancel");
  const print = statusPrinter();
  const poll = apiPoller<RebalanceDescription>(target, path, { address });
  while (rebalance.state === "running") {
    print(formatProgress(rebalance));
    await Bun.sleep(pollMs);
    rebalance = await poll();
  }
  await showStatus(format, rebalance);
  if (rebalance.state === "canceled")
    throw new CommandError(CommandExit.failed, "the rebalance was canceled");
}

export async function status(target: ClusterTarget, format: Format): Promise<void> {
  const address = await findHttpAddress(target);
  await showStatus(format, await callApi<RebalanceDescription>(target, address, path));
}

export async function cancel(target: ClusterTarget, format: Format): Promise<void> {
  const address = await findHttpAddress(target);
  const before = await callApi<RebalanceDescription>(target, address, path);
  // Sent even if nothing seems to be running, because the node's metadata may be stale.
  const after = await callApi<RebalanceDescription>(target, address, path, {
    method: "DELETE",
    isRepeatable: true,
  });
  if (after.state === "canceled" && after.finishedAt !== before.finishedAt)
    return showStatus(format, after);
  printMessage("nothing to cancel: no rebalance was running");
  if (format === "json" || format === "yaml") await showStatus(format, after);
}

function formatProgress({
  state,
  waitingFor,
  movesDone,
  movesTotal,
  bytesDone,
  bytesTotal,
}: RebalanceDescription): string {
  const done = `${movesDone} of ${movesTotal} moves, ${bytes(bytesDone)} of ${bytes(bytesTotal)}`;
  if (waitingFor !== null) return `${done}; waiting for ${waitingFor}`;
  return state === "running" && movesTotal === 0 ? "planning" : done;
}

function showStatus(format: Format, rebalance: RebalanceDescription): Promise<void> {
  const time = (ms: number | null): string => (ms === null ? "-" : new Date(ms).toISOString());
  return showOne(format, rebalance, [
    ["state", `${rebalance.state}${rebalance.automatic ? " (automatic)" : ""}`],
    ["progress", formatProgress(rebalance)],
    ["started", time(rebalance.startedAt)],
    ["finished", time(rebalance.finishedAt)],
  ]);
}

async function showPlan(
  format: Format,
  plan: NonNullable<RebalanceDescription["plan"]>,
): Promise<void> {
  await show(format, plan, plan.nodes, [
    { header: "NODE", value: ({ node }) => node },
    { header: "LEADERS", value: ({ before, after }) => `${before.leaders} -> ${after.leaders}` },
    { header: "REPLICAS", value: ({ before, after }) => `${before.replicas} -> ${after.replicas}` },
    {
      header: "SIZE",
      value: ({ before, after }) => `${bytes(before.bytes)} -> ${bytes(after.bytes)}`,
    },
  ]);
  printMessage(
    plan.moveCount === 0
      ? "nothing to move"
      : `${plan.moveCount} moves would copy ${bytes(plan.bytes)}; -o json lists them`,
  );
  if (plan.waitingFor)
    printMessage(`a rebalance would first wait for ${plan.waitingFor}, and then plan again`);
}

export async function setReplicas(
  target: ClusterTarget,
  name: string,
  text: string,
  { yes = false, wait = true }: { readonly yes?: boolean; readonly wait?: boolean },
): Promise<void> {
  const replicationFactor = parseCount(text, "the replication factor", 1);
  const address = await findHttpAddress(target);
  await withClient(target, async ({ admin }) => {
    const topic = await admin.topic(name);
    const [before = 0] = await admin.replicationFactors([topic]);
    if (replicationFactor < before)
      await confirm(
        `Reduce the replication factor of ${name} from ${before} to ${replicationFactor}?`,
        yes,
      );
    await callApi(target, address, `/v1/topics/${encodeURIComponent(name)}/replication-factor`, {
      method: "PUT",
      isRepeatable: true,
      json: { replicationFactor },
      next: `pyralog cluster · pyralog topic config ${name}`,
    });
    if (!wait) return printMessage(`reassigning; check with: pyralog topic describe ${name}`);
    const print = statusPrinter();
    for (;;) {
      const { partitions } = await keepTrying(() => admin.topic(name));
      const reassignments = await keepTrying(() => admin.reassignments(topic));
      const moving = new Set(reassignments.map(({ partition }) => partition));
      const done = partitions.filter(
        ({ partition, replicas }) =>
          replicas.length === replicationFactor && !moving.has(partition),
      );
      if (done.length === partitions.length) break;
      print(`${done.length} of ${partitions.length} partitions reassigned`);
      await Bun.sleep(pollMs);
    }
    printMessage(`the replication factor of ${name} is ${replicationFactor}`);
  });
}
