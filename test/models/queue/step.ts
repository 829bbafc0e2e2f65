// What all steps of the queue's model share: their state, their small sets of names, and their two forms.

import * as fc from "fast-check";
import type { Step } from "../harness/subject.ts";
import { type Queue, Rejection, type Topic } from "./model.ts";
import type { System, Via } from "./system.ts";

export interface State {
  readonly topic: Topic;
  /** The values that have been sent. A value identifies its job, so none is sent twice. */
  readonly values: Set<number>;
  /** Decides which interface shows a view. */
  stepCount: number;
}

export interface QueueStep extends Step<State, System> {
  readonly value: number | undefined;
}

// The sets are small, so that steps collide.
export const groupNames = ["first", "second"] as const;
export const idNames = ["a", "b"] as const;
export const keyNames = ["x", "y"] as const;

export const groups = fc.constantFrom("first", "first", "first", "second");
export const ids = fc.constantFrom(...idNames);
export const keys = fc.constantFrom(...keyNames);
/** A command costs as much as ten other steps. */
export const vias: fc.Arbitrary<Via> = fc.oneof(
  { arbitrary: fc.constant("client" as const), weight: 15 },
  { arbitrary: fc.constant("http" as const), weight: 15 },
  { arbitrary: fc.constant("cli" as const), weight: 1 },
);

/** Leaves out the fields that are undefined. */
export function show(fields: object): string {
  const entries = Object.entries(fields).filter(([, value]) => value !== undefined);
  return entries.map(([name, value]) => `${name}=${String(value)}`).join(" ");
}

function errorOf(actual: unknown): string | null {
  const isError =
    typeof actual === "object" && actual !== null && Object.keys(actual).join() === "error";
  return isError && "error" in actual ? String(actual.error) : null;
}

/** `Target` is the topic, or the topic and one of its queues. */
interface Action<Target extends unknown[]> {
  /** The value of the job that it sends. */
  readonly value?: number;
  isEnabled?(...target: Target): boolean;
  run(system: System, ...target: Target): Promise<unknown>;
  /** Returns what `run` must have returned, or throws the `Rejection` that it must have got. */
  apply(...args: [...Target, actual: unknown]): unknown;
}

export function topicStep(text: string, action: Action<[Topic]>): QueueStep {
  const { value } = action;
  return {
    text,
    value,
    isEnabled: ({ topic, values }) =>
      // A sequence starts with a declaration.
      (topic.queues.size > 0 || text.includes(".declare(")) &&
      !values.has(value ?? Number.NaN) &&
      (action.isEnabled?.(topic) ?? true),
    run: (system, { topic }) => action.run(system, topic),
    apply(state, actual) {
      state.stepCount += 1;
      if (value !== undefined) state.values.add(value);
      try {
        return action.apply(state.topic, actual);
      } catch (error) {
        if (!(error instanceof Rejection)) throw error;
        return error.pattern.test(errorOf(actual) ?? "") ? actual : { error: error.message };
      }
    },
  };
}

/** The step is left out unless the queue is declared, or with `allowsUndeclared`, has ever been. */
export function queueStep(
  text: string,
  group: string,
  action: Action<[Topic, Queue]> & { readonly allowsUndeclared?: boolean },
): QueueStep {
  const queueOf = (topic: Topic): Queue => {
    const queue = topic.queues.get(group);
    if (queue === undefined) throw new Error(`the model has no queue ${group}`);
    return queue;
  };
  return topicStep(text, {
    ...action,
    isEnabled: (topic) =>
      topic.queues.has(group) &&
      (queueOf(topic).isDeclared || action.allowsUndeclared === true) &&
      (action.isEnabled?.(topic, queueOf(topic)) ?? true),
    run: (system, topic) => action.run(system, topic, queueOf(topic)),
    apply: (topic, actual) => action.apply(topic, queueOf(topic), actual),
  });
}
