import { expect, test } from "bun:test";
import { linkRowsOf } from "./links.ts";

function linkTo(peer: number, isUnreachable = false) {
  const totals = { sentBytes: 0, sentSegments: 0, retransmittedSegments: 0 };
  const figures = { roundTripMs: 2, bytesPerSecond: 0, retransmittedRatio: 0, ...totals };
  return { peer, ...figures, isSlow: false, isUnreachable };
}

test("cluster links: a node behind a firewall keeps its rows", () => {
  const rows = linkRowsOf([
    { node: 1, links: [linkTo(2), linkTo(3, true)] },
    { node: 2, links: [linkTo(1)] },
    { node: 3, links: [] },
  ]);
  expect(rows.map(({ node, peer, state }) => `${node}>${peer} ${state}`)).toEqual([
    "1>2 connected",
    "1>3 unreachable",
    "2>1 connected",
    "2>3 unreachable",
    "3>1 unknown",
    "3>2 unknown",
  ]);
});

test("cluster links: nodes that measure nothing have no rows", () => {
  expect(linkRowsOf([{ node: 1 }, { node: 2, links: [] }])).toEqual([]);
});
