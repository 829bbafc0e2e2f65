// Writes the lines of an upload among which are erasure markers. Markers need batches of their own, and
// must keep their place among the records of their keys, so the lines are written one run after another.

import { copyMarkers } from "../../admin/admin.ts";
import type { Topic } from "../../core/metadata/metadata.ts";
import { copiedMarkerOf, numberAt, RecordList } from "../../record_codec/record_codec.ts";
import { erasureHostOf } from "../gateway/erasures.ts";
import { partitionOf, Problem } from "../gateway/problems.ts";
import { checkSourceCounts, type WriteOptions } from "../gateway/record_write.ts";
import type { Session } from "../gateway/session.ts";
import { writeRecords } from "../gateway/writes.ts";

/** By record. After a `failure`, which must end the upload, every further record has that problem. */
interface Results {
  readonly partitions: number[];
  readonly offsets: number[];
  readonly problems: Map<number, Problem>;
  failure: Problem | null;
}

export async function writeWithErasures(
  session: Session,
  topic: Topic,
  records: RecordList,
  options: WriteOptions,
): Promise<Results> {
  session.authorize("Delete", "Topic", topic.name);
  checkSourceCounts(topic, records, options);
  const results: Results = { partitions: [], offsets: [], problems: new Map(), failure: null };
  try {
    for (const run of runsOf(records)) {
      const write = records.erasures[numberAt(run, 0)] ? writeMarkers : writePlain;
      await write({ session, topic, records, options }, run, results);
    }
  } catch (error) {
    if (!(error instanceof Problem)) throw error;
    results.failure = error;
    for (let i = results.offsets.length; i < records.count; i += 1) results.problems.set(i, error);
  }
  records.free();
  return results;
}

/** The indexes of consecutive markers, and of consecutive other records. */
function runsOf({ count, erasures }: RecordList): number[][] {
  const runs: number[][] = [];
  for (let i = 0; i < count; i += 1) {
    if (i === 0 || erasures[i] !== erasures[i - 1]) runs.push([]);
    runs.at(-1)?.push(i);
  }
  return runs;
}

interface Source {
  readonly session: Session;
  readonly topic: Topic;
  readonly records: RecordList;
  readonly options: WriteOptions;
}

async function writePlain(source: Source, run: readonly number[], results: Results) {
  const { session, topic, records, options } = source;
  const list = new RecordList();
  for (const i of run) list.add(records.recordAt(i), numberAt(records.partitions, i));
  const { partitions, offsets, problems } = await writeRecords(session, topic, list, options);
  for (const [at, i] of run.entries()) {
    results.partitions.push(numberAt(partitions, at));
    results.offsets.push(numberAt(offsets, at));
    const problem = problems.get(at);
    if (problem !== undefined) results.problems.set(i, problem);
  }
}

async function writeMarkers(source: Source, run: readonly number[], results: Results) {
  const { session, topic, records, options } = source;
  const markers = run.map((i) => {
    const { key, partition: own } = copiedMarkerOf(records, i);
    const chosen = (options.partitionChoice === "by-key" ? undefined : own) ?? options.partition;
    return { key, partition: chosen === undefined ? undefined : partitionOf(topic, chosen) };
  });
  for (const { partition, offset } of await copyMarkers(erasureHostOf(session, topic), markers)) {
    results.partitions.push(partition);
    results.offsets.push(offset);
  }
}
