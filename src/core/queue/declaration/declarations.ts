// Declares queues, and ends their holds (ADR 209). It runs on the group's coordinator, which knows whether
// the group has read the topic. It makes one declaration of a group at a time, so that a default cannot
// overwrite a setting.

import type { DeclareQueueRequest } from "../../../../proto/kafka/1031_declare_queue.ts";
import type { UseQueueRequest } from "../../../../proto/kafka/1032_use_queue.ts";
import { elementAt } from "../../../base/arrays.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { run, type Steps, waitFor } from "../../../base/steps.ts";
import type { CommandResult } from "../../../contracts/host/commands.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { ownerOf } from "../../../limits/memory_plan.ts";
import { ConfigResource, holdOperations } from "../../metadata/metadata.ts";
import { Executor } from "./executor.ts";
import {
  checkHold,
  type Failure,
  type Known,
  type Plan,
  planDeclaration,
  planFirstUse,
  validateDeclaration,
} from "./plan.ts";
import { checkOrderedTopic } from "../select/topic_checks.ts";
import type { ShareHost } from "../share_host.ts";

type Done = (result: CommandResult) => void;

const success: CommandResult = { code: ErrorCode.NONE, message: null };

export class Declarations {
  readonly #host: ShareHost;
  /** By group. The first is running. */
  readonly #pending = new Map<string, { readonly steps: Steps<Failure>; readonly done: Done }[]>();
  /** As of a metadata index, because one request can delete thousands of groups. */
  #held = { index: -1, byGroup: new Map<string, { readonly name: string }[]>() };

  constructor(host: ShareHost) {
    this.#host = host;
  }

  declare(call: Call<DeclareQueueRequest>, done: Done): void {
    const executor = new Executor(this.#host, call, true, (group) => this.heldBy(group));
    // An invalid request must not leave a group behind. Only the coordinator knows the topics of an existing one.
    const mayExist = this.#host.image.configs.of(ConfigResource.group, executor.group).size > 0;
    const changes = validateDeclaration(executor, call.request, mayExist);
    if ("code" in changes) return done(changes);
    this.#start(executor, (known) => planDeclaration(executor, call.request, known), done);
  }

  use(call: Call<UseQueueRequest>, done: Done): void {
    const { image } = this.#host;
    const { topic, groupId, needsHold } = call.request;
    const found = image.topicByName(topic);
    if (found === undefined)
      return done({
        code: ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        message: `topic ${topic} does not exist`,
      });
    const unordered = checkOrderedTopic(image, groupId, found);
    if (unordered !== null) return done(unordered);
    const executor = new Executor(this.#host, call, false, (group) => this.heldBy(group));
    const denial = checkHold(executor, { allowsExpiry: !needsHold });
    if (denial !== null) return done(denial);
    this.#start(executor, (known) => planFirstUse(executor, known, needsHold), done);
  }

  /** The topics in which the group has a hold. */
  heldBy(group: string): readonly string[] {
    return this.#heldByGroup.get(group)?.map(({ name }) => name) ?? [];
  }

  /** The groups that have a hold in any topic. */
  holders(): Iterable<string> {
    return this.#heldByGroup.keys();
  }

  /**
   * The groups that are declared or have a hold. A pass over all queues starts from these, because any client
   * can create groups whose IDs are slow to look up.
   */
  managedGroups(): ReadonlySet<string> {
    return new Set([...this.holders(), ...this.#host.image.configs.declaredGroups()]);
  }

  get #heldByGroup(): ReadonlyMap<string, readonly { readonly name: string }[]> {
    const { image } = this.#host;
    if (this.#held.index !== image.index) {
      const holds = [...image.topics()]
        .filter((topic) => topic.hasHolds)
        .flatMap(({ name, holds }) => Array.from(holds.keys(), (holder) => ({ name, holder })));
      this.#held = { index: image.index, byGroup: Map.groupBy(holds, ({ holder }) => holder) };
    }
    return this.#held.byGroup;
  }

  /** Ends the holds of a group whose state was deleted. Calls `done` with NONE, or a code to retry. */
  release(
    call: Call,
    group: string,
    topics: readonly string[],
    done: (code: number) => void,
  ): void {
    if (topics.length === 0) return done(ErrorCode.NONE);
    const operations = holdOperations("subtract", group, ["declared", "first-use"]);
    const changes = topics.map(
      (name) => ({ resource: "topic", name, replace: false, operations }) as const,
    );
    const command = { kind: "alter-configs", changes, validateOnly: false } as const;
    const steps = waitFor<Failure>((finish) =>
      this.#host.clientProposals.proposeFor(ownerOf(call), command, (outcome) =>
        finish(outcome.kind === "rejected" ? outcome.result : null),
      ),
    );
    this.#enqueue(group, steps, ({ code }) =>
      done(code === ErrorCode.NONE ? code : ErrorCode.COORDINATOR_NOT_AVAILABLE),
    );
  }

  #start(executor: Executor, planOf: (known: Known) => Plan | CommandResult, done: Done): void {
    run(executor.openGroup(), (known) => {
      if ("code" in known) return done(known);
      const steps = executor.run(() => planOf(known));
      this.#enqueue(executor.group, steps, done);
    });
  }

  #enqueue(group: string, steps: Steps<Failure>, done: Done): void {
    const pending = this.#pending.get(group);
    if (pending !== undefined) return void pending.push({ steps, done });
    this.#pending.set(group, [{ steps, done }]);
    run(this.#drain(group), () => this.#pending.delete(group));
  }

  *#drain(group: string): Steps {
    const pending = this.#pending.get(group) ?? [];
    while (pending.length > 0) {
      const failure = yield* elementAt(pending, 0).steps;
      // Without a controller, each of the others would wait for its own timeout.
      const count = failure?.code === ErrorCode.REQUEST_TIMED_OUT ? pending.length : 1;
      for (const { done } of pending.splice(0, count)) done(failure ?? success);
    }
  }
}
