// Tests every cell of data_kinds/table.ts: what each operation does with each kind of data.

import { afterAll, expect, test } from "bun:test";
import { kinds, type Node, Site } from "./data_kinds/kinds.ts";
import { Nodes, operations } from "./data_kinds/operations.ts";
import { type Cell, type KindName, type OperationName, table } from "./data_kinds/table.ts";

const nodes = new Nodes();
afterAll(() => nodes.stack.disposeAsync());

const kindNames = Object.keys(kinds) as KindName[];
/** The topic of a kind, by its index in the site's topics. The other kinds belong to each queue. */
function topicIndexesOf({ topics, delayTargets }: Site): Partial<Record<KindName, number[]>> {
  const waiting = delayTargets.map((topic) => topics.indexOf(topic));
  return {
    records: [0],
    offsets: [0],
    schemas: [0],
    keys: [4],
    erasures: [5],
    waiting,
    schedules: waiting,
  };
}
/** The errors with which a read may say that the data is not there, or not for this user. */
const absence = /not exist|not found|not-found|UNKNOWN_TOPIC/i;
const denial = /not authorized|AUTHORIZATION|forbidden/i;

/** Returns "present", "gone", or else what the read has found. */
async function inspect(node: Node, site: Site, name: KindName, excuse = absence): Promise<unknown> {
  const { expected, gone } = kinds[name];
  try {
    const found = await kinds[name].read(node, site);
    if (Bun.deepEquals(found, expected)) return "present";
    return gone.some((each) => Bun.deepEquals(found, each)) ? "gone" : found;
  } catch (error) {
    return excuse.test(String(error)) ? "gone" : String(error);
  }
}

test.each(Object.keys(table) as OperationName[])(
  "kinds of data: %s",
  async (operation) => {
    const cells: Readonly<Record<KindName, Cell>> = table[operation].cells;
    const site = new Site(operation);
    const { node, original, messages = [], reveal } = await operations[operation](nodes, site);
    const found: Record<string, unknown> = {};
    const wanted: Record<string, unknown> = {};
    const compare = (label: string, actual: unknown, expected: unknown): void => {
      [found[label], wanted[label]] = [actual, expected];
    };
    for (const name of kindNames.filter((each) => cells[each].outcome === "hidden"))
      compare(`${name} under the Deny`, await inspect(node, site, name, denial), "gone");
    await reveal?.();
    for (const name of kindNames) {
      const cell = cells[name];
      const isGone = cell.outcome === "removed" || cell.outcome === "not copied";
      compare(name, await inspect(node, site, name), isGone ? "gone" : "present");
      if (cell.outcome === "not copied")
        compare(
          `the original ${name}`,
          original && (await inspect(original, site, name)),
          "present",
        );
      if (!("message" in cell)) continue;
      for (const i of topicIndexesOf(site)[name] ?? [1, 2, 3])
        compare(
          `message ${i} about ${name}`,
          cell.message.test(messages[i] ?? "") || messages[i],
          true,
        );
    }
    expect(found).toEqual(wanted);
  },
  120_000,
);
