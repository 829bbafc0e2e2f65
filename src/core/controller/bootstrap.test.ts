import { expect, test } from "bun:test";
import { type MemberId, memberId, type NodeId, nodeId } from "../../base/ids.ts";
import type { Greeting } from "./control_codec.ts";
import { Founding } from "./bootstrap.ts";

const disk = (id: number): MemberId => memberId(`disk-${id}`);

/** New nodes whose configurations name these, each with what it founds; null: nothing. */
function found(lists: Readonly<Record<number, readonly number[]>>): Map<number, string | null> {
  const nodes = new Map<NodeId, Founding>();
  for (const [id, list] of Object.entries(lists)) {
    const node = nodeId(Number(id));
    const founding = new Founding({ node, member: disk(node), clusterId: `of-${id}` });
    founding.listed(list.map(nodeId));
    nodes.set(node, founding);
  }
  for (let round = 0; round < 3; round += 1)
    for (const [from, founding] of nodes) {
      const greeting: Greeting = { kind: "greeting", host: "", port: 0, ...founding.greeting() };
      for (const [to, other] of nodes) if (to !== from) other.heard(from, disk(from), greeting);
    }
  return new Map(
    [...nodes].map(([node, founding]) => {
      const origin = founding.founded();
      const { voters = [], learners = [] } = origin?.configuration ?? {};
      const members = [...voters, "|", ...learners].map((each) => each.replace("disk-", ""));
      return [node, origin === null ? null : `${origin.clusterId}: ${members.join("")}`];
    }),
  );
}

test("node: those who name each other found one cluster, and the lowest ids vote", () => {
  expect([...found({ 1: [1] }).values()]).toEqual(["of-1: 1|"]);
  expect([...found({ 2: [2, 1], 1: [1, 2] }).values()]).toEqual(Array(2).fill("of-1: 1|2"));
  const three = found({ 3: [1, 2, 3], 1: [3, 2, 1], 2: [1, 2, 3] });
  expect([...three.values()]).toEqual(Array(3).fill("of-1: 123|"));
  const list = [1, 2, 3, 4, 5, 6];
  const six = found(Object.fromEntries(list.map((id) => [id, list])));
  expect([...six.values()]).toEqual(Array(6).fill("of-1: 12345|6"));
});

test("node: nobody founds a cluster with one who names others, or who was never met", () => {
  expect([...found({ 1: [1, 2, 3], 2: [1, 2], 3: [1, 2, 3] }).values()]).toEqual([
    null,
    null,
    null,
  ]);
  expect([...found({ 1: [1, 2, 3], 2: [1, 2, 3] }).values()]).toEqual([null, null]);
  // Whom nobody names waits to be let in.
  const uninvited = found({ 1: [1, 2], 2: [1, 2], 3: [1, 2] });
  expect([...uninvited.values()]).toEqual(["of-1: 1|2", "of-1: 1|2", null]);
});
