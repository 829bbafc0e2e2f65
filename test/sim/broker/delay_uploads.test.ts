// The order in which a delay topic and its target reach the bucket.

import { expect, test } from "bun:test";
import { remoteSettings } from "../parameters.ts";
import { DelayFixture } from "./delay_fixture.ts";

test("delays: a delivery is uploaded before the record's deletion, also after a failover", () => {
  const remote = { ...remoteSettings, uploadIntervalMs: 3_600_000, chunkBytes: 1_000_000 };
  const fixture = new DelayFixture(3, {}, { remote });
  const { cluster } = fixture;
  for (const topic of ["t", "__delayed.t"])
    fixture.configure("remote.storage.enable", "true", topic);
  const uploadedOf = (name: string) => {
    const slot = cluster.image.topicByName(name)?.slotOf(0);
    return slot === undefined ? -1 : cluster.image.remoteEndOf(slot);
  };
  for (const [index, id] of ["a", "b"].entries()) {
    fixture.configure("segment.ms", "3600000", "__delayed.t");
    fixture.send([{ id, due: cluster.wall + 200 }]);
    cluster.tick(2000, 50);
    expect([fixture.delivered().length, uploadedOf("t")]).toEqual([index + 1, index]);
    const before = uploadedOf("__delayed.t");
    // Only the delay topic is due.
    fixture.configure("segment.ms", "1000", "__delayed.t");
    if (index === 1) fixture.failOver();
    for (let i = 0; i < 400 && uploadedOf("__delayed.t") === before; i += 1) cluster.tick(50);
    expect(uploadedOf("__delayed.t")).toBeGreaterThan(before);
    expect(uploadedOf("t")).toBe(index + 1);
  }
});
