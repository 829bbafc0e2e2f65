// The commands that act on a whole queue.

import type { Command } from "commander";
import { assert } from "../../base/assert.ts";
import { examples, format, globals, yes } from "./options.ts";

const load = () => import("../queue_actions.ts");
const dryRun = ["--dry-run", "only count what would be lost and what would stay"] as const;

type Action = (command: Command, queue: { topic: string; group: string }) => Promise<void>;

/** The commands of `pyralog group` that also find a queue by its topic. */
const groupActions: Readonly<Record<string, readonly [description: string, run: Action]>> = {
  pause: [
    "stop delivering a queue's jobs; running jobs finish",
    async (command, { group }) =>
      (await import("../queue.ts")).setPaused(globals(command), group, "pause"),
  ],
  resume: [
    "deliver the jobs of a paused queue again",
    async (command, { group }) =>
      (await import("../queue.ts")).setPaused(globals(command), group, "resume"),
  ],
  retry: [
    "deliver the jobs that wait for a retry now",
    async (command, { topic, group }) =>
      (await import("../queue.ts")).retry(globals(command), group, { topic }),
  ],
  redrive: [
    "send a queue's dead letters back",
    async (command, { topic, group }) =>
      (await import("../group.ts")).redrive(globals(command), group, {
        ...command.opts(),
        topic: [topic],
      }),
  ],
  reset: [
    "skip a stopped queue's jobs, or run them again",
    async (command, { topic, group }) =>
      (await import("../group.ts")).reset(globals(command), format(command), group, {
        ...command.opts(),
        topic: [topic],
      }),
  ],
  config: [
    "show or alter the configs of a queue's group",
    async (command, { group }) =>
      (await import("../configs.ts")).groupConfigs(
        globals(command),
        format(command),
        group,
        command.opts(),
      ),
  ],
};

function subcommandOf(parent: Command, name: string): Command {
  const command = parent.commands.find((each) => each.name() === name);
  assert(command !== undefined, "the command has been added");
  return command;
}

/** Call it once the program has the commands `queue` and `group`. */
export function addQueueActions(program: Command): void {
  const add = (name: string, description: string): Command =>
    subcommandOf(program, "queue")
      .command(name)
      .description(description)
      .argument("<name>", "topic or group")
      .option("-g, --group <group>", "share group, if the topic has several queues");
  const clear = add("clear", "remove a queue's waiting jobs, while its workers run")
    .option("--delayed", "also cancel its delayed jobs; schedules stay")
    .option(...dryRun)
    .option(...yes);
  clear.action(async (name: string) =>
    (await load()).clear(globals(clear), format(clear), name, clear.opts()),
  );
  examples(clear, "pyralog queue clear emails --delayed --dry-run");
  const remove = add("delete", "delete a queue's group, settings, hold and dead letters")
    .alias("rm")
    .option("--delete-topic", "also delete its topic, with its delayed jobs and schedules")
    .option(...dryRun)
    .option(...yes);
  remove.action(async (name: string) =>
    (await load()).remove(globals(remove), format(remove), name, remove.opts()),
  );
  examples(remove, "pyralog queue delete emails --delete-topic --dry-run");
  const endHold = add("end-hold", "let retention delete the jobs of an unused queue").option(
    ...yes,
  );
  endHold.action(async (name: string) =>
    (await load()).endHold(globals(endHold), name, endHold.opts()),
  );
  for (const [name, [description, run]] of Object.entries(groupActions)) {
    const command = add(name, description);
    for (const option of subcommandOf(subcommandOf(program, "group"), name).options)
      if (option.long !== "--topic" && option.long !== "--all-topics") command.addOption(option);
    command.action(async (queue: string, { group }: { readonly group?: string }) =>
      run(command, await (await load()).resolveQueue(globals(command), queue, group)),
    );
  }
}
