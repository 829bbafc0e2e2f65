// The commands about the single jobs of a queue.

import { type Command, Option } from "commander";
import { ifExistsValues } from "../../contracts/log/jobs.ts";
import { jobFilters } from "../../text/job_summary.ts";
import { examples, format, globals, repeatable, yes } from "./options.ts";

export function addJob(program: Command): void {
  const parent = program.command("job").description("send, find and change the jobs of a queue");
  examples(
    parent,
    "pyralog job list hooks --state retrying",
    "pyralog job retry hooks --key alice",
    "pyralog job redrive hooks --all",
    `pyralog job send reports '{"order":7}' --id report-7 --priority 2`,
    "pyralog job get reports report-7 --wait 1m",
  );
  const load = () => import("../job.ts");
  const add = (name: string, description: string) =>
    parent
      .command(name)
      .description(description)
      .argument("<queue>", "topic or group")
      .option("-g, --group <group>", "share group, if the topic has several queues");
  const position = [
    "--offset <[partition:]offset>",
    "instead of an ID, the job's position",
  ] as const;
  const send = add("send", "send one job")
    .argument("<value>")
    .option("-k, --key <key>", "the job's key")
    .option("--id <id>", "two jobs with one ID never overlap")
    .addOption(
      new Option(
        "--if-exists <action>",
        "if the ID has an unfinished job (default: skip, or replace with a delay)",
      ).choices(ifExistsValues),
    )
    .option("--priority <number>", "from 1, which goes first, to 5 (default: 3)")
    .option("--attempts <count>", "how often the job may run (default: the queue's)")
    .option("--backoff <duration>", "delay before the second attempt (default: the queue's)")
    .option("--delay <duration>", "the job enters the queue after this time");
  send.action(async (queue: string, value: string) =>
    (await load()).send(globals(send), format(send), queue, value, send.opts()),
  );
  const list = add("list", "list jobs with their attempt, next time and last error")
    .alias("ls")
    .addOption(
      new Option("--state <state>", "default: waiting, running and retrying").choices(jobFilters),
    )
    .option("-k, --key <key>", "list only the jobs with this key")
    .option("--newest", "list dead jobs from the newest")
    .option("-n, --number <count>", "list at most this many", "100");
  list.action(async (queue: string) =>
    (await load()).list(globals(list), format(list), queue, list.opts()),
  );
  const get = add("get", "show a job's state, error, progress and result")
    .argument("[id]")
    .option(...position)
    .option("--wait <duration>", "wait for the job to finish, and fail unless it is done");
  get.action(async (queue: string, id: string | undefined) =>
    (await load()).get(globals(get), format(get), queue, id, get.opts()),
  );
  const descriptions = [
    ["retry", "end the wait of a retrying job, or of those of a key"],
    ["reject", "make a dead letter of a retrying job, or of those of a key"],
    ["cancel", "cancel a job that is not running, or those of a key"],
  ] as const;
  for (const [action, description] of descriptions) {
    const command = add(action, description)
      .argument("[id]")
      .option("-k, --key <key>", "instead of an ID, every job with this key")
      .option(...position);
    if (action === "reject")
      command.option("--reason <text>", "for the dead letter (default: the job's last error)");
    if (action !== "retry") command.option(...yes);
    command.action(async (queue: string, id: string | undefined) =>
      (await load()).alter(globals(command), action, queue, id, command.opts()),
    );
  }
  const deadActions = [
    ["redrive", "send dead jobs back, for this queue only"],
    ["delete", "delete dead jobs, which are then never sent back"],
  ] as const;
  for (const [action, description] of deadActions) {
    const command = add(action, description)
      .argument("[id]")
      .option("-k, --key <key>", "instead of an ID, every dead job with this key")
      .option(...position)
      .addOption(
        repeatable(
          "--dead-letter <partition:offset>",
          "a record of the dead-letter topic (repeatable)",
        ),
      )
      .option("--all", "every dead job of the queue")
      .option(...yes);
    command.action(async (queue: string, id: string | undefined) =>
      (await load()).alterDead(globals(command), action, queue, id, command.opts()),
    );
  }
}
