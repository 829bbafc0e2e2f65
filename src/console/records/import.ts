// Imports a file of NDJSON. The node first checks all lines, so that the file is stored whole or not at all.

import { describeCounts, keepsPartition } from "../../contracts/operations/copies.ts";
import { type Input, type Output, request } from "../api/request.ts";
import { inWordsOfConsole } from "../api/wording.ts";
import { count, plural } from "../ui/format.ts";

const route = "POST /v1/topics/:topic/records";

/** Some records of the file are stored, or may be. Another attempt would store them again. */
export class PartialImportError extends Error {}

function describeFirstProblem({ problems = [] }: Output<typeof route>): string {
  const [first] = problems;
  return first === undefined ? "" : `Line ${first.line}: ${inWordsOfConsole(first.problem.detail)}`;
}

/** Returns what to tell the user. */
export async function importFile(
  topic: string,
  file: File,
  query: NonNullable<Input<typeof route>["query"]>,
): Promise<string> {
  const params = { topic };
  const body = new Blob([file], { type: "application/x-ndjson" });
  // With "keep", the node reports different counts instead of rejecting them in the words of its API.
  const dryRun = { partitions: "keep", ...query, dryRun: true } as const;
  const checked = await request(route, { params, body, query: dryRun });
  const sourceCount = checked.partitionCount ?? null;
  if (sourceCount !== null) {
    const { length } = (await request("GET /v1/topics/:topic/partitions", { params })).items;
    if (keepsPartition(query.partitions, sourceCount, length) === null)
      throw new Error(
        `Nothing was imported, because ${describeCounts(sourceCount, topic, length)}. Under Partition, choose to keep the partitions or to place the records by key.`,
      );
  }
  if (checked.lines === 0) throw new Error("The file has no records.");
  if (checked.failed !== 0)
    throw new Error(
      `Nothing was imported, because the topic would reject ${plural(checked.failed ?? 0, "line")}. ${describeFirstProblem(checked)}`,
    );
  const advice = "Check the topic before you import the file again.";
  const result = await request(route, { params, body, query }).catch((cause: Error) => {
    throw new PartialImportError(`${cause.message} Some records may be stored. ${advice}`, {
      cause,
    });
  });
  const { lines = 0, failed = 0 } = result;
  const imported = `Imported ${plural(lines - failed, "record")}`;
  if (failed === 0) return imported;
  throw new PartialImportError(
    `${imported}, but ${count(failed)} failed. ${describeFirstProblem(result)} ${advice}`,
  );
}
