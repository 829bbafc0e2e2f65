// The steps that send dead jobs back, or delete them.

import * as fc from "fast-check";
import * as model from "./model.ts";
import { groups, ids, keys, type QueueStep, queueStep, show, vias } from "./step.ts";
import { type System, topicName, type Via } from "./system.ts";
import { errorTextOf } from "./views.ts";

/** With "listed", the step lists the dead jobs, and selects those with the first one's error by position. */
type Choice = model.Selection | "listed";

const direct: fc.Arbitrary<model.Selection> = fc.oneof(
  fc.constant({}),
  ids.map((id) => ({ id })),
  keys.map((key) => ({ key })),
);
const choices = fc.oneof(
  { arbitrary: direct, weight: 3 },
  { arbitrary: fc.constant("listed" as const), weight: 1 },
);

const showChoice = (choice: Choice): string => (choice === "listed" ? choice : show(choice));
const hasDeadJobs = (topic: model.Topic, queue: model.Queue) =>
  model.deadJobs(topic, queue).length > 0;

function selectionOf(topic: model.Topic, queue: model.Queue, choice: Choice): model.DeadSelection {
  return choice === "listed" ? { error: model.deadJobs(topic, queue)[0]?.error } : choice;
}

/** Returns the number of deleted jobs, for a deletion. */
async function alter(
  system: System,
  via: Via,
  action: "redrive" | "delete",
  group: string,
  { id, key, error }: model.DeadSelection,
): Promise<number> {
  const queue = system.queue(group);
  const listed = error === undefined ? [] : await Array.fromAsync(queue.jobs({ state: "dead" }));
  const deadLetters = listed
    .filter((job) => errorTextOf(job.error) === error)
    .flatMap(({ deadLetter }) => deadLetter ?? []);
  const others = error === undefined ? ({ all: true } as const) : { deadLetters };
  const selection = id !== undefined ? { id } : key !== undefined ? { key } : others;
  if (via === "client")
    return action === "delete"
      ? queue.deleteDead(selection)
      : (await queue.redrive(selection)).sent;
  if (via === "http") {
    const route = `/groups/${group}/${action === "delete" ? "delete-dead-jobs" : action}`;
    return (await system.http("POST", route, { topic: topicName, ...selection })).deleted;
  }
  const args = [
    ...(id === undefined ? [] : [id]),
    ...(key === undefined ? [] : ["--key", key]),
    ...("all" in selection ? ["--all"] : []),
    ...deadLetters.flatMap(({ partition, offset }) => ["--dead-letter", `${partition}:${offset}`]),
  ];
  const command = ["job", action, topicName, ...args, "--group", group, "--yes"];
  return Number(/^deleted (\d+)/.exec(await system.cli(command, /no such dead job/))?.[1] ?? 0);
}

/** Its result is the values that the topic has gained. */
function redriveStep(via: Via, group: string, choice: Choice): QueueStep {
  return queueStep(`${via}: ${group}.redrive(${showChoice(choice)})`, group, {
    isEnabled: hasDeadJobs,
    async run(system, topic, queue) {
      const before = await system.read();
      await alter(system, via, "redrive", group, selectionOf(topic, queue, choice));
      return (await system.read())
        .filter((record) => !before.some((old) => Bun.deepEquals(old, record)))
        .map(({ value }) => value);
    },
    apply(topic, queue, actual) {
      const order = Array.isArray(actual) ? actual : [];
      return model.redrive(topic, queue, selectionOf(topic, queue, choice), order);
    },
  });
}

function deleteStep(via: Via, group: string, choice: Choice): QueueStep {
  return queueStep(`${via}: ${group}.deleteDead(${showChoice(choice)})`, group, {
    isEnabled: hasDeadJobs,
    run: (system, topic, queue) =>
      alter(system, via, "delete", group, selectionOf(topic, queue, choice)),
    apply: (topic, queue) => model.deleteDead(topic, queue, selectionOf(topic, queue, choice)),
  });
}

export const redrive = fc.tuple(vias, groups, choices).map((args) => redriveStep(...args));
export const deleteDead = fc.tuple(vias, groups, choices).map((args) => deleteStep(...args));
export const concurrent = fc
  .tuple(groups, vias, direct, vias, direct)
  .map(
    ([group, via, selection, otherVia, other]) =>
      [redriveStep(via, group, selection), deleteStep(otherVia, group, other)] as const,
  );
