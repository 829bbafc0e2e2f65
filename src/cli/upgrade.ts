// `pyralog cluster upgrade` shows the versions of the nodes, and finalizes a rolling upgrade.

import type { UpgradeStatus } from "../api/http/app.ts";
import { callApi, type ClusterTarget, findHttpAddress, machineColumn } from "./cluster.ts";
import { confirm, type Format, printMessage, show } from "./terminal.ts";

export async function status(target: ClusterTarget, format: Format): Promise<void> {
  const address = await findHttpAddress(target);
  await showStatus(format, await callApi<UpgradeStatus>(target, address, "/v1/cluster/upgrade"));
}

export async function finalize(
  target: ClusterTarget,
  format: Format,
  { yes = false, dryRun = false }: { readonly yes?: boolean; readonly dryRun?: boolean },
): Promise<void> {
  const address = await findHttpAddress(target);
  const post = (query: string) =>
    callApi<UpgradeStatus>(target, address, `/v1/cluster/upgrade/finalize${query}`, {
      method: "POST",
      isRepeatable: true,
      next: "pyralog cluster upgrade status",
    });
  const before = await post("?dryRun=true");
  if (dryRun || before.state === "finalized") return showStatus(format, before);
  await confirm(
    `Raise the feature level from ${before.featureLevel} to ${before.targetLevel}? Older versions can no longer run afterward.`,
    yes,
  );
  await showStatus(format, await post(""));
}

async function showStatus(format: Format, upgrade: UpgradeStatus): Promise<void> {
  const { state, featureLevel, targetLevel, nodes } = upgrade;
  await show(format, upgrade, nodes, [
    { header: "NODE", value: ({ node }) => node },
    ...machineColumn(nodes),
    { header: "STATE", value: (node) => node.state },
    { header: "VERSION", value: ({ version }) => version },
    { header: "SUPPORTED LEVEL", value: ({ featureLevelMax }) => featureLevelMax },
  ]);
  if (state === "finalized")
    return printMessage(`the cluster is finalized at feature level ${featureLevel}`);
  printMessage(`the cluster uses feature level ${featureLevel}, so nodes can still be rolled back`);
  printMessage(
    state === "ready"
      ? "  next: pyralog cluster upgrade finalize"
      : `  next: upgrade the nodes that do not support level ${targetLevel}`,
  );
}
