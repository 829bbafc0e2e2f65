// Test fixture: commands and queries that the node and placement tests share.

import { nodeId, type Slot } from "../../../base/ids.ts";
import { nodesetOf } from "../../../contracts/log/copyset.ts";
import type { MetadataFixture } from "../fixture.ts";

export const replicated = { "default.replication.factor": "3", "min.insync.replicas": "2" };

export function incarnation(fixture: MetadataFixture, node: number): number {
  return fixture.image.nodeOf(nodeId(node))?.incarnation ?? 0;
}

export function fence(fixture: MetadataFixture, node: number): void {
  fixture.run({ kind: "fence", node: nodeId(node), incarnation: incarnation(fixture, node) });
}

export function unfence(fixture: MetadataFixture, node: number): void {
  fixture.run({ kind: "unfence", node: nodeId(node), incarnation: incarnation(fixture, node) });
}

export function slotsOf(fixture: MetadataFixture, name = "t"): Slot[] {
  return [...(fixture.image.topicByName(name)?.slots ?? [])] as Slot[]; // proof: the image stores only valid slots
}

export function replicasOf(fixture: MetadataFixture, slot: Slot): readonly number[] {
  return nodesetOf(fixture.image.epochsOf(slot).placement.table);
}

export function leaderCounts(fixture: MetadataFixture): Map<number, number> {
  const counts = new Map<number, number>();
  for (const slot of slotsOf(fixture)) {
    const leader = fixture.image.leaderOf(slot);
    counts.set(leader, (counts.get(leader) ?? 0) + 1);
  }
  return counts;
}
