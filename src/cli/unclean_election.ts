// `pyralog topic elect-unclean`: says what may be lost, and then resumes the partition.

import type { UncleanElectionDescription } from "../api/http/app.ts";
import { callApi, type ClusterTarget, findHttpAddress } from "./cluster.ts";
import { usageError } from "./command_error.ts";
import { confirm, type Format, printMessage, showOne } from "./terminal.ts";

export async function electUnclean(
  target: ClusterTarget,
  format: Format,
  name: string,
  { dryRun = false, yes = false }: { readonly dryRun?: boolean; readonly yes?: boolean },
): Promise<void> {
  const [, topic = "", partition = ""] = /^(.+)\/(\d+)$/.exec(name) ?? [];
  if (topic === "")
    throw usageError(
      `expected TOPIC/PARTITION, got "${name}"`,
      "pyralog topic elect-unclean orders/0",
    );
  const address = await findHttpAddress(target);
  const path = `/v1/topics/${encodeURIComponent(topic)}/partitions/${partition}/unclean-election`;
  const options = { method: "POST", next: `pyralog health · pyralog topic describe ${topic}` };
  const request = (query: string): Promise<UncleanElectionDescription> =>
    callApi(target, address, `${path}${query}`, options);
  const preview = await request("?dryRun=true");
  const replicas = [
    ["offline replicas", preview.offlineNodes.join(", ") || "none"],
    ["surviving replicas", preview.survivors.map(({ node }) => node).join(", ") || "none"],
  ] as const;
  await showOne(format, preview, [
    ...(preview.isNeeded ? replicas : []),
    ["may be lost", describeLoss(preview)],
  ]);
  if (preview.isNeeded && dryRun) return;
  if (preview.isNeeded) await confirm(`Resume ${name} and accept this loss?`, yes);
  const { isNeeded } = preview.isNeeded ? await request("") : preview;
  printMessage(
    isNeeded
      ? `${name} is resuming; check with: pyralog topic describe ${topic}`
      : `${name} needs no unclean election; nothing was changed`,
  );
}

function describeLoss({ isNeeded, survivors }: UncleanElectionDescription): string {
  if (!isNeeded) return "nothing";
  if (survivors.length === 0) return "all records, except those in tiered storage";
  const offsets = survivors.flatMap(({ missingFromOffset }) => missingFromOffset ?? []);
  const latest = "the latest acknowledged records, if no surviving replica had stored them yet";
  if (offsets.length === 0) return `${latest}, and any record whose copyset has no survivor`;
  return `any acknowledged record from offset ${Math.min(...offsets)} on that no surviving replica stores`;
}
