import { expect, test } from "bun:test";
import { type MemberId, memberId, type NodeId, nodeId } from "../../base/ids.ts";
import type { Greeting } from "./control_codec.ts";
import { Bootstrap } from "./bootstrap.ts";

const disk = (id: number): MemberId => memberId(`disk-${id}`);

/** Bootstraps nodes with these server lists. Returns the cluster that each forms, or null. */
function bootstrapAll(
  lists: Readonly<Record<number, readonly number[]>>,
): Map<number, string | null> {
  const nodes = new Map<NodeId, Bootstrap>();
  for (const [id, list] of Object.entries(lists)) {
    const node = nodeId(Number(id));
    const bootstrap = new Bootstrap({ node, member: disk(node), clusterId: `of-${id}` });
    bootstrap.setServers(list.map(nodeId));
    nodes.set(node, bootstrap);
  }
  for (let round = 0; round < 3; round += 1)
    for (const [from, bootstrap] of nodes) {
      const greeting: Greeting = {
        kind: "greeting",
        isReplacement: false,
        host: "",
        port: 0,
        ...bootstrap.greeting(),
      };
      for (const [to, other] of nodes)
        if (to !== from) other.onGreeting(from, disk(from), greeting);
    }
  return new Map(
    [...nodes].map(([node, bootstrap]) => {
      const origin = bootstrap.agreedOrigin();
      const { voters = [], learners = [] } = origin?.configuration ?? {};
      const members = [...voters, "|", ...learners].map((each) => each.replace("disk-", ""));
      return [node, origin === null ? null : `${origin.clusterId}: ${members.join("")}`];
    }),
  );
}

test("bootstrap: nodes with equal server lists form one cluster, and the lowest IDs vote", () => {
  expect([...bootstrapAll({ 1: [1] }).values()]).toEqual(["of-1: 1|"]);
  expect([...bootstrapAll({ 2: [2, 1], 1: [1, 2] }).values()]).toEqual(Array(2).fill("of-1: 1|2"));
  const three = bootstrapAll({ 3: [1, 2, 3], 1: [3, 2, 1], 2: [1, 2, 3] });
  expect([...three.values()]).toEqual(Array(3).fill("of-1: 123|"));
  const list = [1, 2, 3, 4, 5, 6];
  const six = bootstrapAll(Object.fromEntries(list.map((id) => [id, list])));
  expect([...six.values()]).toEqual(Array(6).fill("of-1: 12345|6"));
});

test("bootstrap: no cluster forms if server lists differ or a server is missing", () => {
  expect([...bootstrapAll({ 1: [1, 2, 3], 2: [1, 2], 3: [1, 2, 3] }).values()]).toEqual([
    null,
    null,
    null,
  ]);
  expect([...bootstrapAll({ 1: [1, 2, 3], 2: [1, 2, 3] }).values()]).toEqual([null, null]);
  // A node that is not a bootstrap server waits for an invitation.
  const uninvited = bootstrapAll({ 1: [1, 2], 2: [1, 2], 3: [1, 2] });
  expect([...uninvited.values()]).toEqual(["of-1: 1|2", "of-1: 1|2", null]);
});
