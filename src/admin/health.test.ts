import { expect, test } from "bun:test";
import { leaderProblems } from "../contracts/operations/partition_problems.ts";
import { planMemory } from "../limits/memory_plan.ts";
import { combineHealth } from "./health.ts";

/** A null limit stands for a node that reports no pools. */
function warningsOf(limits: readonly (number | null)[]): string[] {
  const responses = limits.map((limit, nodeId) => {
    const sizes = limit === null ? [] : Object.entries(planMemory(limit).pools);
    const pools = sizes.map(([name, capacity]) => ({ name, capacity, holders: [] }));
    return { nodeId, reasons: [], problems: [], pools, links: [], openPorts: "" };
  });
  const nodes = limits.map((_, node) => ({ node, state: "active" }));
  const cluster = { nodes, reasons: [], partitions: { unavailable: 0 } };
  const { status, warnings } = combineHealth(cluster as never, responses as never);
  expect(status).toBe("healthy");
  return warnings.map(({ code }) => code);
}

test("health: only limits that allow clearly different batches get a warning", () => {
  expect(warningsOf([2e9, null, 1e9])).toEqual(["memory-limits-differ"]);
  expect(warningsOf([2e9, null])).toEqual([]);
  expect(warningsOf([2e9, 2.01e9])).toEqual([]);
  expect(warningsOf([8e9, 64e9])).toEqual([]);
});

test("health: offline nodes come first, and explain only the reasons that they can cause", () => {
  const reason = (code: string, node = -1, remedy = "") =>
    ({ code, node, remedy, message: code, severity: "unavailable" }) as const;
  const reasons = [
    reason("partitions-unavailable", -1, leaderProblems.leaderOffline.remedy),
    reason("partitions-unavailable", -1, leaderProblems.replicaLost.remedy),
    { ...reason("node-offline", 5), severity: "degraded" },
  ];
  const states = ["active", "active", "active", "active", "fenced"];
  const nodes = states.map((state, i) => ({ node: i + 1, state }));
  const responses = [1, 2].map((nodeId) => ({
    nodeId,
    problems: [],
    pools: [],
    openPorts: "",
    links: [],
    reasons: [reason("no-controller", nodeId), ...(nodeId === 1 ? [reason("disk-full", 1)] : [])],
  }));
  const combine = (controllerId: number) =>
    combineHealth({ controllerId, nodes, reasons, partitions: {} } as never, responses as never);
  const report = combine(-1);
  expect(report.outage).toMatchObject({
    message: "nodes 3, 4, and 5 are offline",
    consequences: [expect.stringContaining("no active controller"), "partitions-unavailable"],
  });
  expect(report.reasons.slice(0, 3).map(({ node }) => node)).toEqual([3, 4, 5]);
  expect(report.reasons.filter((each) => !each.isPartOfOutage)).toMatchObject([
    { code: "disk-full" },
    { remedy: leaderProblems.replicaLost.remedy },
  ]);
  // A controller still hears from nodes 3 and 4, so only this client cannot reach them.
  expect(combine(1).outage?.nodes).toEqual([5]);
});

test("health: a link that stays slow gets a warning, and leaves the status alone", () => {
  const link = { roundTripMs: 212.4, bytesPerSecond: 600_000, retransmittedRatio: 0.012 };
  const responses = [2000, 9000, 4000].map((slowMs, i) => ({
    nodeId: i + 1,
    reasons: [],
    problems: [],
    pools: [],
    openPorts: "",
    links: [{ ...link, peer: 4, slowMs }],
  }));
  const nodes = responses.map(({ nodeId }) => ({ node: nodeId, state: "active" }));
  const report = combineHealth({ nodes, reasons: [], partitions: {} } as never, responses as never);
  expect(report.status).toBe("healthy");
  expect(report.nodes.map(({ links }) => links[0]?.isSlow)).toEqual([false, true, true]);
  expect(report.warnings.map(({ message }) => message)).toEqual([
    "the link from node 2 to node 4 works but is slow, like 1 other link: 4.8 Mbit/s, a round trip of 212 ms, and 1.2% retransmitted",
  ]);
});
