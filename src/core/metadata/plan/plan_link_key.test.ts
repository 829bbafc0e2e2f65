import { expect, test } from "bun:test";
import { MetadataFixture, snapshotOf } from "../fixture.ts";
import { linksLevel } from "./plan_features.ts";

test("link key: a cluster that can be rolled back stores none", () => {
  const fixture = new MetadataFixture();
  fixture.image.apply({ kind: "feature-level", level: linksLevel - 1 }, fixture.image.index + 1);
  const { result } = fixture.run({ kind: "set-link-key", secret: "a", replaces: true });
  expect(result.message).toContain("pyralog cluster upgrade finalize");
  expect(snapshotOf(fixture.image).map(({ kind }) => kind)).not.toContain("link-key");
});
