// Bounds the planning between two ticks. The controller's thread also sends heartbeats, and a dry run
// writes nothing, so the limits on the growth of the log do not slow it down.

import type { Command } from "../../contracts/host/commands.ts";
import { type ClusterImage, configsOf } from "../metadata/metadata.ts";

/** Once this much has been planned, further bulk commands wait for the next tick. */
export const planningWorkPerTick = 2000;

type BulkCommand = Extract<
  Command,
  { kind: "alter-configs" | "create-topics" | "create-partitions" }
>;

/** Whether a client can repeat the command as a dry run over thousands of resources. */
export function isBulk(command: Command): command is BulkCommand {
  const { kind } = command;
  return kind === "alter-configs" || kind === "create-topics" || kind === "create-partitions";
}

/** The resources and configs that planning validates, including the configs that do not change. */
export function planningWorkOf(image: ClusterImage, command: BulkCommand): number {
  if (command.kind === "create-partitions") return command.topics.length;
  if (command.kind === "create-topics")
    return command.topics.reduce((sum, { configs }) => sum + 1 + configs.length, 0);
  return command.changes.reduce(
    (sum, change) => sum + 1 + change.operations.length + configsOf(image, change).size,
    0,
  );
}
