// `pyralog queue clear`, `delete` and `end-hold`, and the commands that `pyralog group` has too.

import { type Admin, KafkaError, type QueueRemoval } from "../client/client.ts";
import { plural } from "../text/plural.ts";
import { CommandError, CommandExit } from "./command_error.ts";
import { type Target, withClient } from "./connect.ts";
import { findQueue } from "./queue.ts";
import { confirm, type Format, printMessage, showOne } from "./terminal.ts";

interface Options {
  readonly group?: string;
  readonly dryRun?: boolean;
  readonly yes?: boolean;
}

/** `name` is a topic or a group. */
export function resolveQueue(target: Target, name: string, group: string | undefined) {
  return withClient(target, ({ admin }) => findQueue(admin, name, group));
}

/** A listing lacks a queue whose topic or group is gone, and what is left of it can still be removed. */
async function findRemains(admin: Admin, name: string, group: string | undefined) {
  try {
    return await findQueue(admin, name, group);
  } catch (error) {
    const isMissing =
      error instanceof CommandError
        ? error.code === CommandExit.notFound
        : error instanceof KafkaError && error.codeName === "INVALID_REQUEST";
    if (isMissing) return { topic: name, group: group ?? name };
    throw error;
  }
}

/** Says what is lost, asks, and then removes it. */
async function confirmAndRemove(
  format: Format,
  { dryRun = false, yes = false }: Options,
  verb: string,
  remove: (dryRun: boolean) => Promise<QueueRemoval>,
  describe: (removal: QueueRemoval) => string,
): Promise<void> {
  const plan = await remove(true);
  for (const sentence of plan.summary) printMessage(`${plan.topic}: ${sentence}`);
  if (!dryRun) await confirm(`${verb} the queue ${plan.topic} with the group ${plan.group}?`, yes);
  const removal = dryRun ? plan : await remove(false);
  if (format === "json" || format === "yaml") await showOne(format, removal, []);
  printMessage(dryRun ? "nothing was changed (--dry-run)" : describe(removal));
}

export async function clear(
  target: Target,
  format: Format,
  name: string,
  options: Options & { readonly delayed?: boolean },
): Promise<void> {
  const { delayed } = options;
  await withClient(target, async ({ admin }, notice) => {
    const { topic, group } = await findQueue(admin, name, options.group);
    notice.stop();
    await confirmAndRemove(
      format,
      options,
      "Clear",
      (dryRun) => admin.queues.clear(topic, { group, delayed, dryRun }),
      ({ lost }) => `removed ${plural((lost.waiting ?? 0) + (lost.delayed ?? 0), "job")}`,
    );
  });
}

export async function remove(
  target: Target,
  format: Format,
  name: string,
  options: Options & { readonly deleteTopic?: boolean },
): Promise<void> {
  await withClient(target, async ({ admin }, notice) => {
    const { topic, group } = await findRemains(admin, name, options.group);
    notice.stop();
    await confirmAndRemove(
      format,
      options,
      "Delete",
      (dryRun) => admin.queues.delete(topic, { group, topic: options.deleteTopic, dryRun }),
      ({ keptTopics, otherQueueCount }) =>
        keptTopics.includes(topic) && otherQueueCount === 0
          ? `deleted queue ${topic}; to delete its topic too: pyralog topic delete ${topic}`
          : `deleted queue ${topic}`,
    );
  });
}

export async function endHold(target: Target, name: string, options: Options): Promise<void> {
  await withClient(target, async ({ admin }, notice) => {
    const queue = await findRemains(admin, name, options.group);
    const { topic, group } = queue;
    notice.stop();
    const count = "waiting" in queue ? queue.waiting : null;
    const jobs = count === null ? "the waiting jobs" : `the ${plural(count, "waiting job")}`;
    await confirm(
      `Let retention delete ${jobs} of group ${group} in ${topic}?`,
      options.yes ?? false,
    );
    await admin.queues.endHold(topic, { group });
    printMessage(`ended the hold of group ${group} on ${topic}; its next worker sets it again`);
  });
}
