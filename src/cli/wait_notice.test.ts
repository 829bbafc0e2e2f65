import { expect, spyOn, test } from "bun:test";
import { Client, UnreachableError } from "../client/client.ts";
import * as terminal from "./terminal.ts";
import { formatWaitNotice, WaitNotice } from "./wait_notice.ts";

test("cli: the wait notice mentions the majority only if at least half of the nodes are unreachable", () => {
  const majority = ". The cluster needs a majority of its nodes";
  expect(formatWaitNotice([4], 5)).toBe("waiting: node 4 is not responding: pyralog cluster");
  expect(formatWaitNotice([1, 4], 5)).toBe(
    "waiting: nodes 1 and 4 are not responding: pyralog cluster",
  );
  expect(formatWaitNotice([1], 3)).not.toContain(majority);
  expect(formatWaitNotice([1], 2)).toContain(majority);
  expect(formatWaitNotice([1, 2, 4], 5)).toBe(
    `waiting: nodes 1, 2 and 4 are not responding${majority}: pyralog cluster`,
  );
  expect(formatWaitNotice([], 3)).toBe("waiting for the cluster");
});

test.each([
  ["ApiVersions request timed out", 1, false],
  ["connection timed out after 500 ms", 1, false],
  ["ApiVersions request timed out", -1, true],
  ["connection refused", 1, true],
])(
  "cli: the wait notice does not take slow nodes for a lost majority (%s, controller %d)",
  async (reason, controller, isLost) => {
    const nodes = [1, 2, 3].map((id) => ({ id, address: `node${id}:9092`, rack: null }));
    const client = new Client({ bootstrap: ["node1:9092"] });
    const printed = Promise.withResolvers<string>();
    using _print = spyOn(terminal, "printMessage").mockImplementation(printed.resolve);
    // Only the probes name their topics.
    const admin = Object.getPrototypeOf(client.admin) as Client["admin"];
    using _cluster = spyOn(admin, "cluster").mockImplementation(async (topics) => {
      if (topics !== undefined) throw new UnreachableError("node", reason);
      return { clusterId: null, controller, nodes, topics: [] };
    });
    using clock = spyOn(performance, "now").mockReturnValue(0);
    const notice = new WaitNotice(client, { tls: false, sasl: undefined });
    clock.mockReturnValue(1000);
    const message = await printed.promise;
    notice.stop();
    expect(message).toContain("nodes 1, 2 and 3");
    expect(message.includes("majority")).toBe(isLost);
  },
);
