// Merges single-record produce requests. Those that arrive from one client in the same event loop turn
// share one batch per partition, and so one append.

import type { Topic } from "../../../core/metadata/metadata.ts";
import { callerKeyOf } from "../../gateway/produce_merger.ts";
import { ProduceResults, RecordBatcher } from "../../gateway/record_batcher.ts";
import type { Session } from "../../gateway/session.ts";
import type { IncomingRecord } from "../record_json.ts";

interface Group {
  readonly batcher: RecordBatcher;
  readonly results: ProduceResults;
  readonly appends: Promise<void>[];
  readonly done: Promise<unknown>;
}

export class Coalescer {
  readonly #groups = new Map<string, Group>();

  /**
   * Adds a record. Its result is at `index` in `results` once `done` resolves. The record
   * must not be able to make the broker reject the whole batch.
   */
  add(session: Session, topic: Topic, record: IncomingRecord, acks = -1) {
    // The batch is sent with the login of its first request, so the others must end with that one.
    session.checkLogin();
    const key = `${topic.id} ${acks} ${callerKeyOf(session.caller)}`;
    const { batcher, results, appends, done } =
      this.#groups.get(key) ?? this.#startGroup(key, session, topic, acks);
    const index = results.count;
    batcher.add(record, batcher.partitionFor(record), results, appends);
    return { results, index, done };
  }

  #startGroup(key: string, session: Session, topic: Topic, acks: number): Group {
    const { promise: done, resolve } = Promise.withResolvers();
    const batcher = new RecordBatcher(session, topic, acks);
    const group: Group = {
      batcher,
      results: new ProduceResults(),
      appends: [],
      done,
    };
    this.#groups.set(key, group);
    setImmediate(() => {
      this.#groups.delete(key);
      group.batcher.flush(group.results, group.appends);
      resolve(Promise.all(group.appends));
    });
    return group;
  }
}
