// `pyralog recover` forms a new cluster from surviving data directories or backups.

import {
  type PartitionReport,
  type DisasterRecoveryOptions,
  type DisasterRecoveryReport,
  type DisasterRecoveryResult,
  resumeRetentionCommand,
} from "../contracts/operations/disaster_recovery.ts";
import { CommandError, CommandExit } from "./command_error.ts";
import { bytes, count } from "./format.ts";
import { confirm, type Format, printMessage, show } from "./terminal.ts";
import { allDelaysPausedConfig } from "../contracts/log/delays.ts";

interface Flags {
  readonly config?: string;
  readonly set: readonly string[];
  readonly from: readonly string[];
  readonly dryRun?: boolean;
  readonly pauseDelays?: boolean;
  readonly yes?: boolean;
}

const progressIntervalMs = 2000;
const rangesShownMax = 3;

export async function recover(
  run: (options: DisasterRecoveryOptions) => Promise<DisasterRecoveryResult>,
  format: Format,
  flags: Flags,
): Promise<void> {
  let printedAt = -Infinity;
  const result = await run({
    configFile: flags.config ?? null,
    set: flags.set,
    from: flags.from,
    isDryRun: flags.dryRun === true,
    pausesDelays: flags.pauseDelays === true,
    onProgress(message) {
      if (performance.now() - printedAt < progressIntervalMs) return;
      printedAt = performance.now();
      printMessage(message);
    },
    async confirm(report) {
      await showReport(format, report);
      if (flags.dryRun === true) return false;
      await confirm("Accept this loss and form a new cluster?", flags.yes === true);
      return true;
    },
  });
  if (result.kind === "failed") throw new CommandError(CommandExit.failed, result.message);
  if (result.kind === "canceled") return printMessage("dry run: no cluster was formed");
  printMessage(`formed cluster ${result.clusterId}`);
  if (result.previous !== null)
    printMessage(`the old data is in ${result.previous}; delete it once the cluster is healthy`);
  printMessage(`the recovered records do not expire until you run: ${resumeRetentionCommand}`);
  if (flags.pauseDelays === true)
    printMessage(
      `delayed records and schedules wait until you run: pyralog cluster config --unset ${allDelaysPausedConfig}`,
    );
  printMessage(
    "  next: start this node, start the others with empty data directories, and restart all clients",
  );
}

async function showReport(format: Format, report: DisasterRecoveryReport): Promise<void> {
  const { clusterId, survivors, lostNodes, partitions, warnings } = report;
  printMessage(`cluster ${clusterId}`);
  for (const { node, path } of survivors)
    printMessage(`  surviving: ${node === null ? "a replaced disk" : `node ${node}`} in ${path}`);
  printMessage(`  lost nodes: ${lostNodes.join(", ") || "none"}\n`);
  const rows = partitions.filter(
    ({ topic, end, hasReplica }) => end > 0 || !hasReplica || !topic.startsWith("__"),
  );
  await show(format, report, rows, [
    { header: "PARTITION", value: ({ topic, partition }) => `${topic}/${partition}` },
    { header: "SIZE", value: (row) => bytes(row.bytes) },
    { header: "LOST OFFSETS", value: formatLoss },
    { header: "MAY BE LOST FROM", value: ({ end }) => end },
    { header: "TRANSACTIONS TO ABORT", value: (row) => row.abortedTransactions },
  ]);
  printMessage(
    "\nRecords, topics, configs and group offsets that reached only the lost nodes are lost too, even if they were acknowledged. The other nodes can join only with empty data directories.",
  );
  for (const warning of warnings) printMessage(`warning: ${warning}`);
}

function formatLoss({ lostOffsets, lostRanges, hasReplica }: PartitionReport): string {
  if (lostOffsets === 0) return hasReplica ? "none" : "unknown: no full replica survived";
  const ranges = lostRanges.slice(0, rangesShownMax).map((range) => range.join("-"));
  return `${count(lostOffsets)} (${ranges.join(", ")}${lostRanges.length > rangesShownMax ? ", ..." : ""})`;
}
